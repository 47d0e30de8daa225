package selection

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// InheritedGitRules returns the rules that dir inherits from its repository. If they ignore dir itself, it is build
// output, and they do not apply.
func InheritedGitRules(dir string) (rules gitignore.Rules, apply bool) {
	parent := filepath.Dir(dir)
	if exists(dir, ".git") {
		rules, _ = ReadIgnoreRules(filepath.Join(dir, ".git/info/exclude"), dir+"/") // the file is optional
		return rules, true
	}
	if parent == dir {
		return nil, false
	}
	rules, apply = InheritedGitRules(parent)
	own, _ := ReadIgnoreRules(filepath.Join(parent, ".gitignore"), parent+"/") // Git skips invalid patterns too
	rules = append(rules, own...)
	if ignored, _ := rules.Match(dir, true); ignored || !apply {
		return nil, false
	}
	return rules, true
}

// ReadIgnoreRules reads an optional ignore file, whose rules apply to the paths that start with prefix.
func ReadIgnoreRules(file, prefix string) (gitignore.Rules, error) {
	text, err := strict.ReadSource(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return gitignore.Parse(file, prefix, string(strict.NormalizeEncoding(text)))
}
