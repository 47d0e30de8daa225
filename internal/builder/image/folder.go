package image

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/credentials"
	"github.com/perigee-edge/perigee/internal/cluster/backupscan"
	"github.com/perigee-edge/perigee/internal/sys/gitignore"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

const (
	ignoreFile = ".perigeeignore"

	// These names are left out at any depth, unless ignoreFile has a rule with "!" for them.
	clutterNames = ".git .hg .svn .jj .ds_store"

	// maxKeyBytes limits the files that are searched for a private key.
	maxKeyBytes = 64 << 10

	// An entry at the top of the folder becomes a layer of its own from this weight, so that changing the program does not
	// send and unpack its dependencies again. A file weighs its size plus entryWeight.
	ownLayerWeight = 2 << 20
	entryWeight    = 4 << 10
	maxOwnLayers   = 12
)

// folder is the directory that container.add names.
type folder struct {
	root    string // absolute, without symbolic links
	entries []entry
}

// entry is a file, a directory or a symbolic link in a folder.
type entry struct {
	fs.FileInfo
	path string // relative to the folder, with slashes
	link string
}

// listFolder lists the entries to append, with each directory before its contents.
func (p *packer) listFolder(obeyDockerIgnore bool) (*folder, error) {
	root, err := filepath.Abs(filepath.Join(p.dir, p.container.Add))
	if err == nil {
		root, err = filepath.EvalSymlinks(root)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: build the directory first, or correct the path", err)
	}
	if credentials.IsNodeDataDir(root) {
		return nil, fmt.Errorf("%s is a node's data directory, which holds its keys: move the app to a directory of its own", root)
	}
	docker, err := readDockerIgnore(p.dir, p.container.Add, obeyDockerIgnore)
	if err != nil {
		return nil, err
	}
	skips, err := p.newFilter(root, docker)
	if err != nil {
		return nil, err
	}
	f := &folder{root: root}
	err = filepath.Walk(root, func(file string, info fs.FileInfo, err error) error {
		if file == root || info == nil {
			return err
		}
		e := entry{FileInfo: info, path: filepath.ToSlash(file[len(root)+1:])}
		switch {
		case !skips(e):
			return cmp.Or(err, f.add(e))
		case e.IsDir():
			return filepath.SkipDir
		}
		return nil
	})
	f.entries, p.notes = docker.prune(f.entries), append(p.notes, docker.notes()...)
	if err == nil && len(f.entries) == 0 {
		err = fmt.Errorf("%s is not a directory with files to add: check the path, %s and %s", p.container.Add, ignoreFile, dockerIgnoreFile)
	}
	return f, err
}

// newFilter returns a function that reports whether an entry is left out.
func (p *packer) newFilter(root string, docker *dockerIgnore) (func(entry) bool, error) {
	text, err := strict.ReadThirdPartyConfig(filepath.Join(p.dir, ignoreFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	rules, err := gitignore.Parse(ignoreFile, "", string(text))
	local, _ := LocalPath(p.dir, p.container.Image)
	base, _ := os.Stat(local) // nil for an image in a registry
	layers, _ := os.Stat(string(p.cache))
	return func(e entry) bool {
		name := path.Join(p.container.Add, e.path)
		ignored, matched := rules.Match(name, e.IsDir())
		inPackage := isInPackage(name)
		switch {
		case os.SameFile(e.FileInfo, base), os.SameFile(e.FileInfo, layers):
			return true
		case !ignored && !inPackage && e.Mode().IsRegular() && backupscan.File(filepath.Join(root, e.path)):
			p.notes = append(p.notes, fmt.Sprintf("%s is left out, because it %s: %s", name, backupscan.Reason, backupscan.Advice))
			return true
		case matched:
			return ignored
		case slices.Contains(strings.Fields(clutterNames), strings.ToLower(e.Name())):
			return true
		case inPackage && e.Name()[0] == '.' && credentials.IsKnownName(e.Name()): // a package may need the keys that it has published
			return true
		case !inPackage && holdsCredentials(filepath.Join(root, e.path), e):
			p.notes = append(p.notes, fmt.Sprintf("%s is left out, because it may contain credentials: use secrets, or write !%[1]s in %s", name, ignoreFile))
			return true
		}
		return !includesParent(rules, name) && docker.skips(e)
	}, err
}

func isInPackage(name string) bool {
	return strings.Contains(name, "node_modules/") || strings.Contains(name, "site-packages/")
}

// holdsCredentials also finds the keys that `perigee cluster init` writes into the current directory.
func holdsCredentials(file string, info fs.FileInfo) bool {
	switch {
	case credentials.IsKnownName(info.Name()):
		return true
	case info.IsDir():
		return credentials.IsNodeDataDir(file)
	case !info.Mode().IsRegular() || info.Size() > maxKeyBytes:
		return false
	}
	switch strings.ToLower(filepath.Ext(file)) {
	case "", ".key", ".pem", ".der", ".p8", ".json", ".txt", ".bak", ".old": // code that contains a key is still needed
		content, _ := os.ReadFile(file) // packing reports an unreadable file
		return credentials.IsPrivateKey(info.Name(), content)
	}
	return false
}

func (f *folder) add(e entry) (err error) {
	switch {
	case strings.HasPrefix(e.Name(), ".wh."):
		return fmt.Errorf("%s has a name that marks a deleted file in an image: rename it", e.path)
	case e.Mode()&fs.ModeSymlink != 0:
		e.link, err = f.linkTarget(e.path)
	case !e.IsDir() && !e.Mode().IsRegular():
		return fmt.Errorf("%s is a socket, a pipe or a device: list it in %s", e.path, ignoreFile)
	}
	f.entries = append(f.entries, e)
	return err
}

// linkTarget returns where a link points in the image. An absolute target outside the folder means a file of the image,
// such as the interpreter of a virtual environment.
func (f *folder) linkTarget(name string) (string, error) {
	file := filepath.Join(f.root, name)
	target, err := os.Readlink(file)
	switch {
	case err != nil:
		return "", err
	case strings.HasPrefix(target+"/", f.root+"/"):
		return filepath.Rel(filepath.Dir(file), target)
	case !path.IsAbs(target) && leavesRoot(path.Join(path.Dir(name), target)):
		return "", fmt.Errorf("%s is a symbolic link to %s, which leaves the directory: copy its target, or list it in %s", name, target, ignoreFile)
	}
	return target, nil
}

// size returns the bytes of all files.
func (f *folder) size() (total perigee.Bytes) {
	for _, e := range f.entries {
		total += perigee.Bytes(e.contentSize())
	}
	return total
}

func (e entry) contentSize() int64 {
	if !e.Mode().IsRegular() {
		return 0
	}
	return e.Size()
}

func (e entry) top() string {
	name, _, _ := strings.Cut(e.path, "/")
	return name
}

// split divides the entries into layers. The last one has everything that is small, and may be empty.
func (f *folder) split() [][]entry {
	weights := map[string]int64{}
	for _, e := range f.entries {
		weights[e.top()] += e.contentSize() + entryWeight
	}
	maps.DeleteFunc(weights, func(_ string, weight int64) bool { return weight < ownLayerWeight })
	large := slices.SortedFunc(maps.Keys(weights), func(a, b string) int { return cmp.Or(cmp.Compare(weights[b], weights[a]), cmp.Compare(a, b)) })
	large = large[:min(len(large), maxOwnLayers)]
	parts := make([][]entry, len(large)+1)
	for _, e := range f.entries {
		i := slices.Index(large, e.top())
		if i < 0 {
			i = len(large)
		}
		parts[i] = append(parts[i], e)
	}
	return parts
}
