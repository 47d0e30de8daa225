package image

import (
	"cmp"
	"debug/elf"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
)

const (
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

	crlfScripts []string
}

// entry is a file, a directory or a symbolic link in a folder.
type entry struct {
	fs.FileInfo
	path string // relative to the folder, with slashes
	link string

	isExecutable bool
}

// listFolder lists the entries to append, with each directory before its contents.
func (p *packer) listFolder() (*folder, error) {
	root, err := filepath.Abs(filepath.Join(p.dir, p.container.Add))
	if err == nil {
		root, err = filepath.EvalSymlinks(root)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: build the directory first, or correct the path", err)
	}
	if selection.IsNodeDataDir(root) {
		return nil, fmt.Errorf("%s is a node's data directory, which holds its keys: move the app to a directory of its own", root)
	}
	docker, err := readDockerIgnore(p.dir, p.container.Add)
	if err != nil {
		return nil, err
	}
	if docker.patterns != nil && selection.RepositoryOf(p.dir).IgnoresCase(root) {
		docker.ignoreCase()
	}
	docker.included = p.Include
	filter, err := p.newFilter(docker)
	if err != nil {
		return nil, err
	}
	f := &folder{root: root}
	err = filepath.Walk(root, func(file string, info fs.FileInfo, err error) error {
		if info == nil || (file == root && !info.IsDir()) {
			return err
		}
		if file == root {
			return cmp.Or(err, filter.enter(file, "."))
		}

		e := entry{FileInfo: info, path: filepath.ToSlash(file[len(root)+1:])}
		switch skips := filter.skips(file, e); {
		case skips && e.IsDir():
			return filepath.SkipDir
		case skips:
			return nil
		case e.IsDir() && err == nil:
			err = filter.enter(file, e.path)
		}
		return cmp.Or(err, f.add(e))
	})
	f.entries, p.notes = docker.prune(f.entries), slices.Concat(p.notes, filter.notes(), docker.notes())
	if len(f.crlfScripts) > 0 {
		p.notes = append(p.notes, fmt.Sprintf("Linux cannot start these scripts, because their lines end with CRLF: %s; save them with LF, and give them eol=lf in .gitattributes",
			selection.JoinNames(f.crlfScripts)))
	}
	if err == nil && len(f.entries) == 0 {
		err = fmt.Errorf("%s is not a directory with files to add: check the path, %s and %s", p.container.Add, selection.IgnoreFile, dockerIgnoreFile)
	}
	return f, err
}

func (f *folder) add(e entry) (err error) {
	switch {
	case strings.HasPrefix(e.Name(), whiteoutPrefix):
		return fmt.Errorf("%s has a name that marks a deleted file in an image: rename it", e.path)
	case e.Mode()&fs.ModeSymlink != 0:
		e.link, err = f.linkTarget(e.path)
	case !e.IsDir() && !e.Mode().IsRegular():
		return fmt.Errorf("%s is a socket, a pipe or a device: list it in %s", e.path, selection.IgnoreFile)
	}
	if e.Mode().IsRegular() {
		e.isExecutable = f.inspectProgram(e)
	}
	f.entries = append(f.entries, e)
	return err
}

// inspectProgram reports whether a file is executable, and records a script that Linux could not start. Windows has no mode
// for that, so the content decides there.
func (f *folder) inspectProgram(e entry) (isExecutable bool) {
	isExecutable = e.Mode()&0o111 != 0
	if !isExecutable && runtime.GOOS != "windows" {
		return false
	}

	file, err := os.Open(filepath.Join(f.root, e.path))
	if err != nil {
		return isExecutable // packing reports the error
	}
	defer file.Close()

	const maxInterpreterLine = 256 // as in Linux
	head, _ := io.ReadAll(io.LimitReader(file, maxInterpreterLine))
	line, _, _ := strings.Cut(string(head), "\n")
	isScript := strings.HasPrefix(line, "#!")
	if isScript && strings.HasSuffix(line, "\r") && !selection.IsInPackage(e.path) {
		f.crlfScripts = append(f.crlfScripts, e.path)
	}
	return isExecutable || isScript || strings.HasPrefix(string(head), elf.ELFMAG)
}

// linkTarget returns where a link points in the image. An absolute target outside the folder means a file of the image,
// such as the interpreter of a virtual environment.
func (f *folder) linkTarget(name string) (string, error) {
	file := filepath.Join(f.root, name)
	target, err := os.Readlink(file)
	isOnDrive := filepath.VolumeName(target) != ""
	target = filepath.ToSlash(target)
	switch {
	case err != nil:
		return "", err
	case strings.HasPrefix(target+"/", filepath.ToSlash(f.root)+"/"):
		target, err = filepath.Rel(filepath.Dir(file), target)
		return filepath.ToSlash(target), err
	case isOnDrive, !path.IsAbs(target) && leavesRoot(path.Join(path.Dir(name), target)):
		return "", fmt.Errorf("%s is a symbolic link to %s, which leaves the directory: copy its target, or list it in %s", name, target, selection.IgnoreFile)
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
