package selection

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
)

// On macOS and Windows, the rule *.csv ignores Customers.CSV. Such matches only ever add to the exact ones, so no file is
// uploaded from those systems that Linux would leave out. Git's exclude files also differ between machines, so their matches
// are treated in the same way.

// caseReason returns Ignored or Gitignored if a rule lists an entry only in another letter case, and case is ignored
// there, or if only excludeRules list it. Otherwise it returns "".
func (s Selector) caseReason(file, name string, isDir bool) string {
	reason := s.reasonInAnyCase(file, name, isDir)
	if reason == Gitignored && s.repository.tracks(file) {
		return ""
	}
	return reason
}

// reasonInAnyCase is caseReason without the exception for the files that Git tracks.
func (s Selector) reasonInAnyCase(file, name string, isDir bool) string {
	if slices.Contains(s.Named, name) {
		return ""
	}

	listed, matched := s.rules().MatchAnyCase(name, isDir)
	isNewlyListed := listed && !s.isListed(name, isDir)
	switch {
	case s.dirCaseReason == Ignored, isNewlyListed && s.repository.IgnoresCase(file):
		return Ignored
	case matched: // a rule with "!" overrides .gitignore
		return ""
	case s.dirCaseReason == Gitignored, s.isExcluded(file, isDir):
		return Gitignored
	}

	file = filepath.ToSlash(file)
	if ignored, _ := s.gitRules.MatchAnyCase(file, isDir); !ignored {
		return ""
	}
	if exactly, _ := s.gitRules.Match(file, isDir); exactly || !s.repository.IgnoresCase(file) {
		return ""
	}
	return Gitignored
}

// isExcluded reports whether excludeRules list an entry that no .gitignore decides about.
func (s Selector) isExcluded(file string, isDir bool) bool {
	file = filepath.ToSlash(file)
	if listed, _ := s.excludeRules.MatchAnyCase(file, isDir); !listed {
		return false
	}

	_, isDecided := s.gitRules.Match(file, isDir)
	exactly, _ := s.excludeRules.Match(file, isDir)
	return !isDecided && (exactly || s.repository.IgnoresCase(file))
}

// caseReasonBelow returns the reason that the entries of a directory inherit from it.
func (s Selector) caseReasonBelow(dir, name string) string {
	if s.is(Image) || dir == s.Dir || path.Base(name) == ".." {
		return "" // as with exact matches, the rules do not hide the folder that is packed
	}

	// Git does not hide a directory that the configuration names. Any other is entered only for its tracked files.
	reason := s.reasonInAnyCase(dir, name, true)
	if reason == Gitignored && !s.repository.tracks(dir) {
		return s.dirCaseReason
	}
	return reason
}

// fileSystemIgnoresCase reports whether an existing file also has another spelling. That can differ between directories.
func fileSystemIgnoresCase(file string) bool {
	for ; file != filepath.Dir(file); file = filepath.Dir(file) {
		name := filepath.Base(file)
		other := strings.ToUpper(name)
		if other == name {
			other = strings.ToLower(name)
		}
		if other == name {
			continue // it has no letters
		}

		info, _ := os.Lstat(file) // SameFile is false for a missing file
		otherInfo, _ := os.Lstat(filepath.Join(filepath.Dir(file), other))
		return os.SameFile(info, otherInfo)
	}
	return false
}

// DiskSpelling returns a path in the letter case of the entries that it names. It returns the path unchanged if the case
// is already right, or if no such file exists.
func DiskSpelling(project fs.FS, name string) string {
	if _, err := fs.Stat(project, path.Clean(name)); err != nil {
		return name
	}

	spelled := "."
	for part := range strings.SplitSeq(path.Clean(name), "/") {
		entries, _ := fs.ReadDir(project, spelled) // an unreadable directory keeps the spelling
		isExact := func(e fs.DirEntry) bool { return gitignore.SameName(e.Name(), part) }
		isFolded := func(e fs.DirEntry) bool { return gitignore.Fold(e.Name()) == gitignore.Fold(part) }
		if i := slices.IndexFunc(entries, isFolded); i >= 0 && !slices.ContainsFunc(entries, isExact) {
			part = entries[i].Name()
		}
		spelled = path.Join(spelled, part)
	}

	if spelled == path.Clean(name) {
		return name
	}
	return spelled
}
