// Package selection decides which of a project's files are packed and which are public, for every kind of function. It
// applies the project's ignore files and recognizes credentials. It runs on the author's machine.
package selection

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
)

// Selector selects files for one use. It is passed by value, so the rules of a directory apply only below it.
type Selector struct {
	Dir   string // the project; absolute if Use has Tracked
	Use   Use
	Named []string // clean paths that the manifest lists, which .perigeeignore and .gitignore do not hide
	Rules string   // ignore rules that follow those of .assetsignore, such as a platform's private files

	// Guesses are patterns of further files at the project's top that are probably private, such as README.md.
	Guesses []string

	OwnRules bool   // the ignore files above the project do not apply, except for those of Git
	Cache    *Cache // optional

	exactCase bool // only the matches that every machine has count; see lettercase.go
	lenient   bool // an invalid ignore file is no error

	gitRules, deployRules gitignore.Rules
	excludeRules          gitignore.Rules // see Repository.readExcludes; gitRules override them
	outerRules            gitignore.Rules // from above the project; they precede deployRules
	assets                assetRules
	loaded                map[string]bool // the hidden files that pages load, and their directories
	repository            *Repository

	dirCaseReason string // the caseReason of a parent directory
	inIgnoredDir  bool   // the rules list a parent directory
	inHiddenDir   bool   // a hidden parent is entered only for the files in loaded
}

// Use says where files go, and how they were chosen. It is a set of flags.
type Use uint

// The flags of Use.
const (
	Public   Use = 1 << iota // static files, which clients can request
	Mounted                  // the files of a WebAssembly module that the node never serves
	Included                 // the files that JavaScript reads with node:fs
	Python                   // a Python project and its packages
	Image                    // the folder of container.add

	Guessed // no configuration names the files, so hidden and doubtful ones are left out too
	Tracked // .gitignore applies, which is wrong for an explicit directory and for a build's output
	Vercel  // Vercel would upload the files, so a .vercelignore above the project applies, as it does to those with the flags above
)

// Reasons for leaving out a file or a directory. The table in clutter.go has more.
const (
	Unwanted    = "not meant to be deployed"
	Ignored     = "listed in " + IgnoreFile
	Gitignored  = "listed in .gitignore"
	Credentials = "may contain credentials"
	NodeData    = "data of a Perigee node"
	Backup      = BackupReason
	Hidden      = "hidden"
	Irregular   = "a link, or not a readable file"
)

// OtherCase follows the name of an ignore file in a message.
const OtherCase = " in another letter case"

// Entry is the decision about a file or a directory.
type Entry struct {
	Name string // relative to the project, with slashes
	Size int64
	Mode fs.FileMode

	Reason    string // why it is left out; "" if it is packed
	Requested bool   // the manifest or a rule with "!" asks for it

	inOtherCase bool // only a rule in another letter case leaves it out
}

// is reports whether the use has any of the flags.
func (s Selector) is(flags Use) bool { return s.Use&flags != 0 }

// Decide decides about an entry of the directory that s has entered. file is its path on disk.
func (s Selector) Decide(file, name string, info fs.FileInfo) Entry {
	e := Entry{Name: name, Size: info.Size(), Mode: info.Mode()}
	e.Reason, e.Requested = s.reason(file, name, info)
	if e.Reason == Ignored || e.Reason == Gitignored {
		exactReason, _ := s.exactIgnoreReason(file, name, info.IsDir())
		e.inOtherCase = e.Reason != exactReason
	}
	return e
}

// reason applies the rules in their order of precedence.
func (s Selector) reason(file, name string, info fs.FileInfo) (reason string, requested bool) {
	guesses := !s.overridesGuesses(name, info.IsDir())
	if s.assets.ignores(name, info.IsDir()) || (guesses && s.isGuessedPrivate(name)) {
		return Unwanted, false
	}

	ignored, requested := s.IgnoreReason(file, name, info.IsDir())
	if ignored == Ignored {
		return Ignored, false
	}
	f := s.Cache.lookUp(file, info)
	if private := s.privateReason(f, name, info.IsDir()); private != "" {
		return private, false
	}

	// A backup fails the deploy of JavaScript that includes it, and the packages in an image are too many to search.
	searchesBackups := !s.is(Included) && !(s.is(Image) && IsInPackage(name))

	switch {
	case guesses && s.is(Guessed|Included) && s.isHidden(name) && !s.loaded[name] && !slices.Contains(s.Named, name):
		return Hidden, false
	case guesses && s.is(Guessed) && s.isToolDir(file):
		return Unwanted, false
	case ignored != "":
		return ignored, false
	case s.is(Guessed) && !isReadable(f, info):
		return Irregular, false
	case searchesBackups && info.Mode().IsRegular() && f.isBackup():
		return Backup, false
	}
	return "", requested
}

// IgnoreReason is the part of Decide that applies .perigeeignore and .gitignore. It returns Ignored, Gitignored or "".
func (s Selector) IgnoreReason(file, name string, isDir bool) (reason string, requested bool) {
	reason, requested = s.exactIgnoreReason(file, name, isDir)
	if reason != "" || s.exactCase {
		return reason, requested
	}

	if reason = s.caseReason(file, name, isDir); reason != "" {
		return reason, false
	}
	return "", requested
}

func (s Selector) exactIgnoreReason(file, name string, isDir bool) (reason string, requested bool) {
	if s.isListed(name, isDir) {
		return Ignored, false
	}
	if s.isRequested(name, isDir) {
		return "", true
	}
	if ignored, _ := s.gitRules.Match(filepath.ToSlash(file), isDir); ignored {
		return Gitignored, false
	}
	return "", false
}

// PrivateReason is the part of Decide that recognizes credentials and the files of tools. For Python it reads no file,
// so the caller passes the contents to IsPrivateKey, including those from wheels.
func (s Selector) PrivateReason(file, name string, isDir bool) string {
	return s.privateReason(s.Cache.lookUp(file, nil), name, isDir)
}

func (s Selector) privateReason(f *candidate, name string, isDir bool) string {
	if reason := s.clutterReason(f.path); reason != "" && !(s.is(Image) && s.isRequested(name, isDir)) {
		return reason
	}

	reason := s.credentialReason(f, name, isDir)
	if reason == Credentials && variableTemplateNames.match(f.path) {
		return Unwanted // it could still have a real value, but no program misses it
	}
	return reason
}

// IsInPackage reports whether a path is in an installed package.
func IsInPackage(name string) bool {
	return strings.Contains(name, "node_modules/") || strings.Contains(name, "site-packages/")
}

func isReadable(f *candidate, info fs.FileInfo) bool {
	if !info.IsDir() && !info.Mode().IsRegular() {
		return false
	}
	if f.content != nil {
		return true
	}

	opened, err := os.Open(f.path)
	return err == nil && opened.Close() == nil
}

func exists(elem ...string) bool {
	_, err := os.Stat(filepath.Join(elem...))
	return err == nil
}
