package selection

import (
	"errors"
	"io/fs"
	"iter"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	// IgnoreFile lists the files that are not deployed. Every directory of a project or above it in its repository can have one.
	IgnoreFile = ".perigeeignore"

	vercelIgnoreFile = ".vercelignore"

	// assetsIgnoreFile lists the static files that are not published. It is at the top of their directory.
	assetsIgnoreFile = ".assetsignore"
)

// InRepository adds the rules of Git that Dir inherits from its repository.
func (s Selector) InRepository() Selector {
	if s.repository == nil {
		s.repository = RepositoryOf(s.Dir)
	}
	if !s.is(Tracked) {
		return s
	}

	var apply bool
	s.gitRules, apply = s.inheritedGitRules(s.Dir)
	if apply {
		s.excludeRules = s.repository.excludes()
	}
	return s
}

// inheritedGitRules returns the rules above dir. If they ignore dir itself, it is build output, and they do not apply.
func (s Selector) inheritedGitRules(dir string) (rules gitignore.Rules, apply bool) {
	parent := filepath.Dir(dir)
	if exists(dir, ".git") {
		return s.readGitRules(dir, ".git/info/exclude"), true
	}
	if parent == dir {
		return nil, false
	}

	rules, apply = s.inheritedGitRules(parent)
	rules = append(rules, s.readGitRules(parent, ".gitignore")...)
	if ignored, _ := rules.Match(filepath.ToSlash(dir), true); ignored || !apply {
		return nil, false
	}
	return rules, true
}

func (s Selector) readGitRules(dir, name string) gitignore.Rules {
	content, _ := strict.ReadSource(filepath.Join(dir, name)) // the file is optional
	text := string(strict.NormalizeEncoding(content))

	// A program gets the files that Git tracks. Clients do not get one that the author only tried to ignore.
	if s.is(Public) {
		text = gitignore.Normalize(text)
	}
	rules, _ := gitignore.Parse(name, gitPrefixOf(dir), text) // Git skips invalid patterns too
	return rules
}

// gitPrefixOf returns the start of all paths below an absolute directory, to which the rules of Git are applied.
func gitPrefixOf(dir string) string { return strings.TrimSuffix(filepath.ToSlash(dir), "/") + "/" }

// WithOuterRules adds the other ignore files between Dir and the root of its repository. A file that lists the project
// itself is meant for another project, or takes this one for a build's output, and does not apply.
func (s Selector) WithOuterRules() (Selector, error) { return s.withOuterRules(".") }

// withOuterRules is WithOuterRules for the files below top.
func (s Selector) withOuterRules(top string) (Selector, error) {
	if s.OwnRules {
		return s, nil
	}

	names := []string{IgnoreFile}
	if (s.readsVercelRules() || s.is(Vercel)) && !exists(s.Dir, vercelIgnoreFile) { // as on Vercel, the project's own file replaces the others
		names = []string{vercelIgnoreFile, IgnoreFile}
	}

	s.outerRules = nil
	for dir, project := range repositoryDirs(s.Dir) {
		var rules gitignore.Rules
		for _, name := range names {
			found, err := s.readRules(filepath.Join(dir, name), ".")
			if err != nil && name == IgnoreFile && !s.lenient {
				return s, err
			}

			// Vercel publishes a build's output although it does not upload that.
			listsOutput := name == vercelIgnoreFile && s.is(Public) && !s.is(Tracked) && listsDir(found, path.Join(project, top))
			if !listsOutput && !listsDir(found, project) {
				rules = append(rules, found.From(project)...)
			}
		}
		s.outerRules = append(rules, s.outerRules...) // nearer files take precedence
	}
	return s, nil
}

// repositoryDirs yields the directories above a project, up to the root of its repository, each with the path from there
// to the project. Outside a repository it yields nothing.
func repositoryDirs(project string) iter.Seq2[string, string] {
	project, _ = filepath.Abs(project) // the caller fails to read a project that cannot be found
	project, _ = filepath.EvalSymlinks(project)

	root := project
	for ; !exists(root, ".git"); root = filepath.Dir(root) {
		if root == filepath.Dir(root) {
			root = project
			break
		}
	}

	return func(yield func(string, string) bool) {
		for dir := project; dir != root; {
			dir = filepath.Dir(dir)
			below, _ := filepath.Rel(dir, project) // cannot fail: dir is a parent
			if !yield(dir, filepath.ToSlash(below)) {
				return
			}
		}
	}
}

// listsDir reports whether rules ignore a directory or one of its parents.
func listsDir(rules gitignore.Rules, dir string) bool {
	for ; dir != "."; dir = path.Dir(dir) {
		if listed, _ := rules.Match(dir, true); listed {
			return true
		}
	}
	return false
}

func (s Selector) readsVercelRules() bool { return s.is(Guessed|Tracked) && !s.is(Python) }

// Enter adds the ignore files of a directory. dir is its path on disk, and name its path in the project.
func (s Selector) Enter(dir, name string) (Selector, error) {
	if s.repository == nil {
		s.repository = RepositoryOf(s.Dir)
	}
	s.dirCaseReason = s.caseReasonBelow(dir, name)

	if s.is(Tracked) {
		s.gitRules = slices.Concat(s.gitRules, s.readGitRules(dir, ".gitignore"))
	}
	if s.readsVercelRules() {
		rules, _ := s.readRules(filepath.Join(dir, vercelIgnoreFile), name) // loading a Vercel project reports the error
		s.deployRules = slices.Concat(s.deployRules, rules)
	}

	rules, err := s.readRules(filepath.Join(dir, IgnoreFile), name)
	s.deployRules = slices.Concat(s.deployRules, rules)
	if s.lenient {
		return s, nil
	}
	return s, err
}

// Under keeps only the rules that start with dir. It is for packages that are installed outside the project.
func (s Selector) Under(dir string) Selector {
	s.gitRules = nil
	s.excludeRules = nil
	s.outerRules = s.outerRules.UnderDir(dir)
	s.deployRules = s.deployRules.UnderDir(dir)
	return s
}

// readRules reads an optional ignore file, whose rules apply below dir.
func (s Selector) readRules(file, dir string) (gitignore.Rules, error) {
	content, err := strict.ReadThirdPartyConfig(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	text := gitignore.NormalizePaths(gitignore.Normalize(string(content)))
	rules, err := gitignore.Parse(file, prefixOf(dir), text)
	if filepath.Base(file) == vercelIgnoreFile { // its !NAME asks for an upload, such as that of a build's settings
		rules = rules.WithoutNames()
	}
	return rules, err
}

// prefixOf returns the start of all paths below dir.
func prefixOf(dir string) string { return strings.TrimPrefix(dir+"/", "./") }

// rules returns the rules of .perigeeignore that apply to the function.
func (s Selector) rules() gitignore.Rules {
	if len(s.outerRules) == 0 {
		return s.deployRules
	}
	return slices.Concat(s.outerRules, s.deployRules)
}

func (s Selector) isListed(name string, isDir bool) bool {
	listed, _ := s.rules().Match(name, isDir)
	return (listed || s.inIgnoredDir) && !slices.Contains(s.Named, name)
}

// inside records whether a directory that is entered is listed.
func (s Selector) inside(dir string) Selector {
	s.inIgnoredDir = path.Base(dir) != ".." && s.isListed(dir, true)
	return s
}

func (s Selector) isRequested(name string, isDir bool) bool {
	listed, matched := s.rules().Match(name, isDir)
	return (matched && !listed) || slices.Contains(s.Named, name)
}

// RequestsParent reports whether a rule with "!" matches a directory above a path.
func (s Selector) RequestsParent(name string) bool {
	for dir := path.Dir(name); dir != "." && dir != "/"; dir = path.Dir(dir) {
		if listed, matched := s.rules().Match(dir, true); matched {
			return !listed
		}
	}
	return false
}

// assetRules holds .assetsignore. As in Wrangler, matching ignores case.
type assetRules struct {
	own gitignore.Rules // only the author's rules, because no generated rule may publish a credential
	all gitignore.Rules
}

func (s Selector) readAssetRules(top string) (assetRules, error) {
	content, err := strict.ReadThirdPartyConfig(filepath.Join(s.Dir, top, assetsIgnoreFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return assetRules{}, err
	}

	var errs []error
	parse := func(text string) gitignore.Rules {
		rules, err := gitignore.Parse(assetsIgnoreFile, strings.ToLower(prefixOf(top)), strings.ToLower(text))
		errs = append(errs, err)
		return rules
	}
	own := parse(gitignore.NormalizePaths(gitignore.Normalize(string(content))))
	all := slices.Concat(parse("/"+assetsIgnoreFile), own, parse(s.Rules))
	return assetRules{own, all}, errors.Join(errs...)
}

func (a assetRules) ignores(name string, isDir bool) bool {
	ignored, _ := a.all.Match(strings.ToLower(name), isDir)
	return ignored
}

func (a assetRules) names(name string, isDir bool) bool {
	return a.own.ExceptsByName(strings.ToLower(name), isDir)
}
