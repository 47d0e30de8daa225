package pyproject

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// These bounds stop the walk early in a directory that could never fit into a bundle.
const (
	maxProjectBytes = strict.MaxSourceBytes
	maxProjectFiles = 100_000
)

// generatedDirs are collected even if .gitignore lists them, because installers and asset pipelines write to them.
var generatedDirs = []string{LibDir, "static", "staticfiles", "templates"}

// walkState is the state of the walk in one directory.
type walkState struct {
	root         string             // the directory that symbolic links may not leave; empty means no restriction
	diskPath     string             // the path on disk
	bundlePath   string             // the path in the bundle
	selector     selection.Selector // gets bundle paths, so that .perigeeignore also applies to installed packages
	omitReason   string             // why this directory is left out, if it is entered only to reach an included file
	ancestorDirs []string           // disk paths of the enclosing directories, to detect symbolic link cycles
	skipPatterns []string           // patterns of entries to leave out of this directory
}

func (c *collector) addProject() error {
	if selection.IsNodeDataDir(c.Dir) {
		return fmt.Errorf("%s is the data directory of a node: move the app to its own directory", c.Dir)
	}
	for _, name := range c.Include {
		if !exists(c.Dir, name) {
			return fmt.Errorf("include: %s does not exist in %s", name, c.Dir)
		}
	}

	selector, err := c.projectSelector()
	if err != nil {
		return err
	}
	return c.walk(walkState{root: c.Dir, diskPath: c.Dir, bundlePath: ".", selector: selector})
}

func (c *collector) projectSelector() (selection.Selector, error) {
	return newSelector(c.Dir).WithOuterRules()
}

func newSelector(dir string) selection.Selector {
	return selection.Selector{Dir: dir, Use: selection.Python | selection.Tracked}.InRepository()
}

func (c *collector) walk(d walkState) error {
	entries, err := os.ReadDir(d.diskPath)
	if err != nil {
		return fmt.Errorf("%w: make it readable, or list it in .perigeeignore", err)
	}

	d.selector, err = d.selector.Enter(d.diskPath, d.bundlePath)
	if err != nil {
		return err
	}
	d.ancestorDirs = append(d.ancestorDirs, d.diskPath)

	for _, entry := range entries {
		if err := c.visit(d, entry); err != nil {
			return err
		}
	}
	return nil
}

// visit adds one entry of a directory, or records why it is left out.
func (c *collector) visit(d walkState, entry fs.DirEntry) error {
	file, name := filepath.Join(d.diskPath, entry.Name()), path.Join(d.bundlePath, entry.Name())
	if isWithinDir(name, LibDir) && isUnusedPackageFile(name) {
		return nil
	}
	if c.isReplicated(name) {
		c.Omitted[name] = reasonReplicated
		return nil
	}
	info, err := os.Stat(file)
	isDir := err == nil && info.IsDir()
	ignored, forbidden := c.ignoreReason(d, file, name, isDir), forbiddenReason(file, isDir)
	if forbidden == "" && entry.Type()&fs.ModeSymlink != 0 {
		file, forbidden = d.resolveLink(file)
	}

	leadsToIncluded := isDir && slices.ContainsFunc(c.Include, func(included string) bool { return isWithinDir(path.Clean(included), name) })
	switch {
	case forbidden != "" && ignored != selection.Ignored:
		c.Omitted[name] = forbidden
	case forbidden != "" || (ignored != "" && !leadsToIncluded):
		c.Omitted[name] = ignored
	case err != nil:
		return err
	case isDir:
		d.diskPath, d.bundlePath, d.omitReason, d.skipPatterns = file, name, ignored, nil
		return c.walk(d)
	case !info.Mode().IsRegular():
		c.Omitted[name] = reasonSpecialFile
	case selection.IsBackupFile(file):
		c.Omitted[name] = selection.BackupReason
	default:
		return c.addFile(name, info.Size(), func() ([]byte, error) { return os.ReadFile(file) })
	}
	return nil
}

// ignoreReason applies the rules that a project can override, in order of precedence.
func (c *collector) ignoreReason(d walkState, file, name string, isDir bool) string {
	isIncluded := func(included string) bool { return isWithinDir(name, path.Clean(included)) }
	ignored, requested := d.selector.IgnoreReason(file, name, isDir)
	switch base := path.Base(name); {
	case isWithinDir(c.Entry, name), slices.ContainsFunc(c.Include, isIncluded) && base != "__pycache__", requested:
		return ""
	case ignored == selection.Ignored:
		return ignored
	case matchesAny(toolingFilePatterns, base) && (base != "node_modules" || !strings.Contains(name, "static/")), matchesAny(d.skipPatterns, base):
		return reasonTooling
	case d.omitReason != "":
		return d.omitReason
	case slices.ContainsFunc(generatedDirs, isIncluded):
		return ""
	case d.bundlePath == "." && path.Ext(name) != ".py" && !exists(file, "__init__.py") && osfile.IsSharedDir(d.diskPath):
		return reasonHomeOrTempDir
	}
	return ignored
}

// resolveLink returns the target of a symbolic link, or the reason why it must not be followed.
func (d walkState) resolveLink(link string) (target, reason string) {
	target, err := filepath.EvalSymlinks(link)
	if err != nil || slices.Contains(d.ancestorDirs, target) || (d.root != "" && !isWithinDir(filepath.ToSlash(target), filepath.ToSlash(d.root))) {
		return "", reasonBadSymlink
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
	if matchesAny(nativeLibraryPatterns, path.Base(name)) && !strings.Contains(name, "static/") {
		c.omitNativeModule(name)
		return nil
	}
	c.totalBytes += size
	if size < 0 || c.totalBytes > maxProjectBytes || len(c.Files) >= maxProjectFiles {
		return fmt.Errorf("the project exceeds %d MiB or %d files at %s: list files that the app does not need in .perigeeignore", maxProjectBytes>>20, maxProjectFiles, name)
	}
	content, err := read()
	isSecret := !isWithinDir(name, LibDir) && selection.IsSecret(name, content) // packages have test keys and examples
	switch {
	case err != nil:
		return fmt.Errorf("%w: make it readable, or list it in .perigeeignore", err)
	case path.Ext(name) == ".whl" && isWithinDir(name, LibDir):
		if err := c.addWheel(content); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	case selection.IsPrivateKey(name, content), isSecret:
		c.Omitted[name] = selection.Credentials
	default:
		c.Files[name] = content
	}
	return nil
}

func (c *collector) omitNativeModule(name string) {
	c.Omitted[name] = reasonNativeCode
	dir, base := path.Split(strings.TrimPrefix(name, LibDir+"/"))
	top, _, _ := strings.Cut(dir, "/")
	// Directories such as numpy.libs hold shared libraries, which are not modules.
	if !strings.Contains(dir, ".") && !slices.Contains(c.Engine.NativePackages, top) {
		module, _, _ := strings.Cut(base, ".")
		c.OmittedNativeModules = append(c.OmittedNativeModules, strings.ReplaceAll(dir, "/", ".")+module)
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
