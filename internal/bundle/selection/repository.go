package selection

import (
	"cmp"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Repository answers questions about the Git repository of a project, which need not have one. It runs Git at most once
// for each question.
type Repository struct {
	dir            string
	gitIgnoresCase func() bool
	tracked        func() map[string]bool // folded paths relative to dir, with their directories
	excludes       func() gitignore.Rules // see readExcludes
}

// RepositoryOf returns the repository of the project in dir.
func RepositoryOf(dir string) *Repository {
	r := &Repository{dir: dir}
	r.gitIgnoresCase = sync.OnceValue(r.readIgnoreCase)
	r.tracked = sync.OnceValue(r.listTracked)
	r.excludes = sync.OnceValue(r.readExcludes)
	return r
}

// IgnoresCase reports whether Git or the file system ignores the letter case of a file's path.
func (r *Repository) IgnoresCase(file string) bool {
	return fileSystemIgnoresCase(file) || r.gitIgnoresCase()
}

// ignoreCasePattern matches the setting as `git init` writes it.
var ignoreCasePattern = regexp.MustCompile(`(?im)^\s*ignorecase\s*=\s*true`)

func (r *Repository) readIgnoreCase() bool {
	// Git may be missing, or refuse a repository that another user owns, as in a container.
	root := r.dir
	for dir := range repositoryDirs(r.dir) {
		root = dir
	}
	config, _ := os.ReadFile(filepath.Join(root, ".git", "config")) // a linked worktree has none
	if ignoreCasePattern.Match(config) {
		return true
	}
	return exists(root, ".git") && strings.TrimSpace(r.git("config", "--bool", "core.ignorecase")) == "true"
}

// readExcludes returns the rules that only Git can locate: those of core.excludesFile, and of info/exclude, which a linked
// worktree or a submodule keeps elsewhere. If Git fails there are none, because it could not name the tracked files either.
func (r *Repository) readExcludes() (rules gitignore.Rules) {
	root := r.dir
	for !exists(root, ".git") && root != filepath.Dir(root) {
		root = filepath.Dir(root)
	}
	top := &Repository{dir: root}
	local := strings.TrimSpace(top.git("rev-parse", "--git-path", "info/exclude"))
	if local == "" {
		return nil
	}

	home, _ := os.UserHomeDir() // without one, the file is not found
	configDir := cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(cmp.Or(os.Getenv("HOME"), home), ".config"))
	global := strings.TrimSpace(top.git("config", "--path", "--default", filepath.Join(configDir, "git", "ignore"), "core.excludesFile"))

	for _, file := range []string{global, local} {
		if !filepath.IsAbs(file) {
			file = filepath.Join(root, file)
		}
		text, _ := strict.ReadThirdPartyConfig(file)                       // the file is optional
		found, _ := gitignore.Parse(file, gitPrefixOf(root), string(text)) // Git skips invalid patterns too
		rules = append(rules, found...)
	}

	// As with .gitignore, rules that list the project itself do not apply to its files.
	for dir := r.dir; dir != root; dir = filepath.Dir(dir) {
		if listed, _ := rules.Match(filepath.ToSlash(dir), true); listed {
			return nil
		}
	}
	return rules
}

// tracks reports whether Git tracks a file, or any file below a directory.
func (r *Repository) tracks(file string) bool {
	name, err := filepath.Rel(r.dir, file)
	return err == nil && r.tracked()[gitignore.Fold(filepath.ToSlash(name))]
}

func (r *Repository) listTracked() map[string]bool {
	tracked := map[string]bool{}
	for name := range strings.SplitSeq(r.git("ls-files", "-z", "--recurse-submodules"), "\x00") {
		addWithParents(tracked, path.Clean(gitignore.Fold(name)), ".")
	}
	return tracked
}

// git returns the output of a command, which is empty if it fails. A file system monitor would be another program to run.
func (r *Repository) git(args ...string) string {
	out, _ := exec.Command("git", append([]string{"-C", r.dir, "-c", "core.fsmonitor=false"}, args...)...).Output()
	return string(out)
}
