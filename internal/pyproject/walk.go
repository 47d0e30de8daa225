package pyproject

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/gitignore"
	"github.com/perigee-edge/perigee/internal/strict"
)

// These bounds stop the walk early in a directory that could never fit into a bundle.
const (
	maxBytes = 256 << 20
	maxFiles = 100_000
)

// generatedDirs are collected even if .gitignore lists them, because installers and asset pipelines write to them.
var generatedDirs = []string{LibDir, "static", "staticfiles", "templates"}

// directory is the state of the walk in one directory.
type directory struct {
	root    string          // symbolic links may not leave it; "" = no restriction
	file    string          // the path on disk
	name    string          // the path in the bundle
	git     gitignore.Rules // match paths on disk
	perigee gitignore.Rules // match paths in the bundle, so that they also apply to installed packages
	omitted string          // the reason, if the directory is only entered to reach an included file
	parents []string        // paths on disk, to detect cycles
	skip    []string        // patterns of entries to leave out of this directory
}

func (c *collector) addProject() error {
	if isNodeData(c.Dir) {
		return fmt.Errorf("%s is the data directory of a node: move the app to its own directory", c.Dir)
	}
	for _, name := range c.Include {
		if !exists(c.Dir, name) {
			return fmt.Errorf("include: %s does not exist in %s", name, c.Dir)
		}
	}
	git, _ := inheritedGitRules(c.Dir)
	return c.walk(directory{root: c.Dir, file: c.Dir, name: ".", git: git})
}

// inheritedGitRules returns the rules that dir inherits from its repository. If they ignore dir itself, it is build
// output, and they do not apply.
func inheritedGitRules(dir string) (rules gitignore.Rules, apply bool) {
	parent := filepath.Dir(dir)
	if exists(dir, ".git") {
		rules, _ = readRules(filepath.Join(dir, ".git/info/exclude"), dir+"/") // optional
		return rules, true
	}
	if parent == dir {
		return nil, false
	}
	rules, apply = inheritedGitRules(parent)
	own, _ := readRules(filepath.Join(parent, ".gitignore"), parent+"/") // Git skips invalid patterns too
	rules = append(rules, own...)
	if ignored, _ := rules.Match(dir, true); ignored || !apply {
		return nil, false
	}
	return rules, true
}

func readRules(file, prefix string) (gitignore.Rules, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return gitignore.Parse(file, prefix, string(strict.Text(text)))
}

func (c *collector) walk(d directory) error {
	entries, err := os.ReadDir(d.file)
	if err != nil {
		return fmt.Errorf("%w: make it readable, or list it in .perigeeignore", err)
	}
	git, _ := readRules(filepath.Join(d.file, ".gitignore"), d.file+"/") // Git skips invalid patterns too
	own, err := readRules(filepath.Join(d.file, ".perigeeignore"), strings.TrimPrefix(d.name+"/", "./"))
	if err != nil {
		return err
	}
	d.git, d.perigee, d.parents = slices.Concat(d.git, git), slices.Concat(d.perigee, own), append(d.parents, d.file)
	for _, entry := range entries {
		if err := c.visit(d, entry); err != nil {
			return err
		}
	}
	return nil
}

// visit adds one entry of a directory, or records why it is left out.
func (c *collector) visit(d directory, entry fs.DirEntry) error {
	file, name := filepath.Join(d.file, entry.Name()), path.Join(d.name, entry.Name())
	if within(name, LibDir) && isUnusedPackageFile(name) {
		return nil
	}
	info, err := os.Stat(file)
	isDir := err == nil && info.IsDir()
	ignored, forbidden := c.ignoreReason(d, file, name, isDir), forbiddenReason(file, isDir)
	if forbidden == "" && entry.Type()&fs.ModeSymlink != 0 {
		file, forbidden = d.resolveLink(file)
	}
	leadsToIncluded := isDir && slices.ContainsFunc(c.Include, func(included string) bool { return within(path.Clean(included), name) })
	switch {
	case forbidden != "" && ignored != reasonIgnored:
		c.Omitted[name] = forbidden
	case forbidden != "" || ignored != "" && !leadsToIncluded:
		c.Omitted[name] = ignored
	case err != nil:
		return err
	case isDir:
		d.file, d.name, d.omitted, d.skip = file, name, ignored, nil
		return c.walk(d)
	case !info.Mode().IsRegular():
		c.Omitted[name] = reasonSpecial
	default:
		return c.addFile(name, info.Size(), func() ([]byte, error) { return os.ReadFile(file) })
	}
	return nil
}

// ignoreReason applies the rules that a project can override, in order of precedence.
func (c *collector) ignoreReason(d directory, file, name string, isDir bool) string {
	isIncluded := func(included string) bool { return within(name, path.Clean(included)) }
	ignored, matched := d.perigee.Match(name, isDir)
	switch base := path.Base(name); {
	case within(c.Entry, name), slices.ContainsFunc(c.Include, isIncluded) && base != "__pycache__", matched && !ignored:
		return ""
	case ignored:
		return reasonIgnored
	case matchesAny(toolingNames, base) && (base != "node_modules" || !strings.Contains(name, "static/")), matchesAny(d.skip, base):
		return reasonTooling
	case d.omitted != "":
		return d.omitted
	case slices.ContainsFunc(generatedDirs, isIncluded):
		return ""
	case d.name == "." && path.Ext(name) != ".py" && !exists(file, "__init__.py") && isSharedDir(d.file):
		return reasonSharedDir
	}
	if ignored, _ := d.git.Match(file, isDir); ignored {
		return reasonGit
	}
	return ""
}

// resolveLink returns the target of a symbolic link, or the reason why it must not be followed.
func (d directory) resolveLink(link string) (target, reason string) {
	target, err := filepath.EvalSymlinks(link)
	if err != nil || slices.Contains(d.parents, target) || d.root != "" && !within(target, d.root) {
		return "", reasonLink
	}
	for at := target; d.root != "" && at != d.root && reason == ""; at = filepath.Dir(at) {
		reason = forbiddenReason(at, true)
	}
	return target, reason
}

// addFile adds a regular file unless it is native code or a private key. The first file with a name wins.
func (c *collector) addFile(name string, size int64, read func() ([]byte, error)) error {
	if _, ok := c.Files[name]; ok {
		return nil
	}
	if matchesAny(nativeNames, path.Base(name)) && !strings.Contains(name, "static/") {
		c.omitNative(name)
		return nil
	}
	if c.size += size; size < 0 || c.size > maxBytes || len(c.Files) >= maxFiles {
		return fmt.Errorf("the project exceeds %d MiB or %d files at %s: list files that the app does not need in .perigeeignore", maxBytes>>20, maxFiles, name)
	}
	content, err := read()
	switch {
	case err != nil:
		return fmt.Errorf("%w: make it readable, or list it in .perigeeignore", err)
	case path.Ext(name) == ".whl" && within(name, LibDir):
		if err := c.addWheel(content); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	case isPrivateKey(name, content):
		c.Omitted[name] = reasonSecret
	default:
		c.Files[name] = content
	}
	return nil
}

func (c *collector) omitNative(name string) {
	c.Omitted[name] = reasonNative
	dir, base := path.Split(strings.TrimPrefix(name, LibDir+"/"))
	top, _, _ := strings.Cut(dir, "/")
	// Directories such as numpy.libs hold shared libraries, which are not modules.
	if !strings.Contains(dir, ".") && !slices.Contains(c.Engine.Native, top) {
		module, _, _ := strings.Cut(base, ".")
		c.Native = append(c.Native, strings.ReplaceAll(dir, "/", ".")+module)
	}
}

// addWheel unpacks a wheel into LibDir.
func (c *collector) addWheel(content []byte) error {
	wheel, err := zip.NewReader(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return err
	}
	for _, f := range wheel.File {
		name := LibDir + "/" + f.Name
		if !f.Mode().IsRegular() || isUnusedPackageFile(name) || path.Ext(name) == ".whl" {
			continue
		}
		if err := c.addFile(name, f.FileInfo().Size(), func() ([]byte, error) { return fs.ReadFile(wheel, f.Name) }); err != nil {
			return err
		}
	}
	return nil
}
