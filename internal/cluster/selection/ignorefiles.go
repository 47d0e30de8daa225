package selection

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	// IgnoreFile lists the files that are not deployed. Every directory of a project can have one.
	IgnoreFile = ".perigeeignore"

	// assetsIgnoreFile lists the static files that are not published. It is at the top of their directory.
	assetsIgnoreFile = ".assetsignore"
)

// InRepository adds the rules that Dir inherits from its Git repository.
func (s Selector) InRepository() Selector {
	if s.is(Tracked) {
		s.gitRules, _ = s.inheritedGitRules(s.Dir)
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
	if ignored, _ := rules.Match(dir, true); ignored || !apply {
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
	rules, _ := gitignore.Parse(name, dir+"/", text) // Git skips invalid patterns too
	return rules
}

// Enter adds the ignore files of a directory. dir is its path on disk, and name its path in the project.
func (s Selector) Enter(dir, name string) (Selector, error) {
	if s.is(Image) && s.Legacy && name != "." {
		return s, nil
	}
	if s.is(Tracked) {
		s.gitRules = slices.Concat(s.gitRules, s.readGitRules(dir, ".gitignore"))
	}
	if s.is(Guessed|Tracked) && !s.is(Python) {
		rules, _ := s.readRules(filepath.Join(dir, ".vercelignore"), name) // loading a Vercel project reports the error
		s.deployRules = slices.Concat(s.deployRules, rules)
	}

	rules, err := s.readRules(filepath.Join(dir, IgnoreFile), name)
	s.deployRules = slices.Concat(s.deployRules, rules)
	if s.Legacy && !s.is(Python|Image) {
		return s, nil // earlier releases deployed such a function in spite of an invalid file
	}
	return s, err
}

// Under keeps only the rules that start with dir. It is for packages that are installed outside the project.
func (s Selector) Under(dir string) Selector {
	s.gitRules, s.deployRules = nil, s.deployRules.UnderDir(dir)
	return s
}

// readRules reads an optional ignore file, whose rules apply below dir.
func (s Selector) readRules(file, dir string) (gitignore.Rules, error) {
	content, err := strict.ReadThirdPartyConfig(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	// An earlier program may read a file that its author only tried to ignore.
	text := gitignore.Normalize(string(content))
	if s.is(Public) || !s.Legacy {
		text = gitignore.NormalizePaths(text)
	}
	return gitignore.Parse(file, prefixOf(dir), text)
}

// prefixOf returns the start of all paths below dir.
func prefixOf(dir string) string { return strings.TrimPrefix(dir+"/", "./") }

func (s Selector) isListed(name string, isDir bool) bool {
	listed, _ := s.deployRules.Match(name, isDir)
	return (listed || s.inIgnoredDir) && !slices.Contains(s.Named, name)
}

func (s Selector) isRequested(name string, isDir bool) bool {
	listed, matched := s.deployRules.Match(name, isDir)
	return (matched && !listed) || slices.Contains(s.Named, name)
}

// RequestsParent reports whether a rule with "!" matches a directory above a path.
func (s Selector) RequestsParent(name string) bool {
	for dir := path.Dir(name); dir != "." && dir != "/"; dir = path.Dir(dir) {
		if listed, matched := s.deployRules.Match(dir, true); matched {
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
