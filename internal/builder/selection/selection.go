// Package selection decides which files a builder may deploy although the manifest does not list them. It applies the
// project's ignore files and leaves out credentials.
package selection

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/builder/credentials"
	"github.com/perigee-edge/perigee/internal/cluster/backupscan"
	"github.com/perigee-edge/perigee/internal/sys/gitignore"
)

// Reasons for leaving out a file or a directory.
const (
	Unwanted    = "not meant to be deployed" // needs no warning
	Gitignored  = "listed in .gitignore"
	Credentials = "may contain credentials"
	Hidden      = "hidden"
	Irregular   = "a link, or not a readable file"
)

// maxKeyFileBytes bounds the files that are searched for private keys.
const maxKeyFileBytes = 16 << 20

// Entry is a file, or a directory that is left out.
type Entry struct {
	Name   string // relative to the project, with slashes
	Size   int64
	Reason string // why it is left out; "" if it may be deployed
}

// List returns the entries at or below a clean, relative path of the project in dir, which is absolute. If a parent of
// the path is left out, that parent is the only entry. A missing path has none.
func List(dir, top string) []Entry {
	if _, err := os.Lstat(filepath.Join(dir, top)); err != nil {
		return nil
	}

	w := walker{project: dir, top: top}
	w.gitRules, _ = InheritedGitRules(dir)
	return w.list(".")
}

// walker is passed by value, so the rules of a directory apply only below it.
type walker struct {
	project, top string
	gitRules     gitignore.Rules
	deployRules  gitignore.Rules
}

func (w walker) list(dir string) (entries []Entry) {
	onDisk := filepath.Join(w.project, dir)
	children, err := os.ReadDir(onDisk)
	if err != nil {
		return []Entry{{Name: dir, Reason: Irregular}}
	}

	read := func(name string) gitignore.Rules {
		rules, _ := ReadIgnoreRules(filepath.Join(onDisk, name), onDisk+"/") // Git skips invalid patterns too
		return rules
	}
	w.gitRules = slices.Concat(w.gitRules, read(".gitignore"))
	w.deployRules = slices.Concat(w.deployRules, read(".vercelignore"), read(".perigeeignore"))

	for _, child := range children {
		name := path.Join(dir, child.Name())
		if !isWithin(name, w.top) && !isWithin(w.top, name) {
			continue
		}

		info, err := child.Info()
		if err != nil {
			continue // the file has just been removed
		}
		if reason := w.reason(filepath.Join(w.project, name), info); reason == "" && info.IsDir() {
			entries = append(entries, w.list(name)...)
		} else {
			entries = append(entries, Entry{name, info.Size(), reason})
		}
	}
	return entries
}

func (w walker) reason(file string, info fs.FileInfo) string {
	name := info.Name()
	isUnwanted, hasDeployRule := w.deployRules.Match(file, info.IsDir())
	isGitignored, _ := w.gitRules.Match(file, info.IsDir())
	isHidden := strings.HasPrefix(name, ".") && name != ".well-known"
	isTooling := name == "node_modules" || name == "__pycache__" || exists(file, "pyvenv.cfg")

	switch {
	case isUnwanted:
		return Unwanted
	case credentials.IsKnownName(name), info.IsDir() && credentials.IsNodeDataDir(file):
		return Credentials
	case isHidden && isWithin(filepath.Join(w.project, w.top), file):
		return Hidden // it was asked for by name
	case isHidden, isTooling:
		return Unwanted
	case isGitignored && !hasDeployRule:
		return Gitignored
	case info.IsDir():
		return ""
	case !info.Mode().IsRegular():
		return Irregular
	case backupscan.File(file):
		return Credentials
	case info.Size() > maxKeyFileBytes:
		return ""
	}

	content, err := os.ReadFile(file)
	if err != nil {
		return Irregular
	}
	if credentials.IsPrivateKey(name, content) {
		return Credentials
	}
	return ""
}

func isWithin(name, dir string) bool {
	return dir == "." || name == dir || strings.HasPrefix(name, dir+"/")
}

func exists(elem ...string) bool {
	_, err := os.Stat(filepath.Join(elem...))
	return err == nil
}

// Describe lists the omissions that deserve a warning with their reasons, or returns "".
func Describe(entries []Entry) string {
	const maxListed = 12

	var list []string
	for _, e := range entries {
		if e.Reason != "" && e.Reason != Unwanted {
			list = append(list, e.Name+" ("+e.Reason+")")
		}
	}

	slices.Sort(list)
	list = slices.Compact(list)
	if len(list) > maxListed {
		list = append(list[:maxListed], "and others")
	}
	return strings.Join(list, ", ")
}
