package bundle

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// Archive is a packed bundle, in memory.
type Archive struct {
	Digest perigee.Digest
	Size   int64    // size of the archive in bytes
	Wasm   []byte   // the Wasm module; it aliases the archive and must not be modified
	Notes  []string // user-facing notes about excluded files

	Added map[string]perigee.Bytes // the sizes of the files of container.add, by their paths in the image

	Volumes []string // the paths at which a container keeps data: its image's volumes, and the databases of container.add

	content    []byte
	layerFiles map[perigee.Digest]string // a container's layers, which are sent beside the archive
}

// Open returns a new reader of the archive's bytes.
func (a *Archive) Open() io.ReadCloser { return io.NopCloser(bytes.NewReader(a.content)) }

// ReadAt implements io.ReaderAt.
func (a *Archive) ReadAt(b []byte, offset int64) (int, error) {
	return bytes.NewReader(a.content).ReadAt(b, offset)
}

// WriteTo writes the archive's bytes.
func (a *Archive) WriteTo(w io.Writer) (int64, error) {
	n, err := w.Write(a.content)
	return int64(n), err
}

// Pack builds a function's archive from the files in dir that its manifest names. The output is reproducible across
// machines. Symbolic links, devices, sockets and pipes are rejected without being followed or read.
func Pack(dir string, m *perigee.Manifest) (*Archive, error) { return PackSource(dir, m, nil) }

// PackSource is like Pack for a function deployed as source code. program maps paths to the files that the engine
// reads.
func PackSource(dir string, m *perigee.Manifest, program map[string][]byte) (*Archive, error) {
	return PackContents(dir, m, Contents{Program: program, Selector: selection.Selector{Dir: dir, Use: selection.Public}, StaticDir: m.Files})
}

// Contents is what a builder has prepared for an archive.
type Contents struct {
	Program map[string][]byte // source files, used instead of a Wasm module
	Wasm    []byte            // the module, used instead of its file

	Selector  selection.Selector // chooses among the files in Manifest.Files
	StaticDir string             // the directory of the static files, relative to Selector.Dir
	RuleFiles map[string][]byte  // used instead of the static files with these names

	Placed map[string]selection.Entry // files by their names in the bundle, used instead of those that Selector chooses
}

// PackContents is like Pack with prepared contents.
func PackContents(dir string, m *perigee.Manifest, c Contents) (*Archive, error) {
	if len(c.Wasm) > int(MaxWasm) {
		return nil, fmt.Errorf("pack %s: the module has %d bytes, and the limit is %s: remove dependencies or embedded files", m.Name, len(c.Wasm), MaxWasm)
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("pack %s: %w", m.Name, err)
	}
	defer root.Close()

	p := packer{Contents: c, root: root}
	if err := p.pack(m); err != nil {
		return nil, fmt.Errorf("pack %s: %w", m.Name, err)
	}
	content := p.out.Bytes()
	return &Archive{
		Notes:   p.notes,
		Digest:  digest.Sum(content),
		Size:    int64(len(content)),
		Wasm:    content[tarBlockSize : tarBlockSize+p.wasmSize : tarBlockSize+p.wasmSize],
		content: content,
	}, nil
}

type packer struct {
	Contents
	root     *os.Root
	out      bytes.Buffer
	wasmSize int64 // size of the module
	notes    []string
}

// sourceFile is a file to be packed.
type sourceFile struct {
	path    string // relative to the root; "" if the file is in memory
	name    string // entry name in the archive
	size    int64
	content []byte // nil if the file has yet to be read
}

func inMemory(name string, content []byte) sourceFile {
	return sourceFile{name: name, size: int64(len(content)), content: content}
}

func (p *packer) pack(m *perigee.Manifest) error {
	var sources []sourceFile
	var err error
	for _, name := range slices.Sorted(maps.Keys(p.Program)) {
		sources = append(sources, inMemory(sourcePrefix+name, p.Program[name]))
	}
	if err := checkProgram(sources); err != nil {
		return err
	}
	if len(sources) == 0 {
		if sources, err = p.findModule(m); err != nil {
			return err
		}
	}

	if m.Files != "" {
		list, err := p.listStaticFiles(m)
		if err != nil {
			return fmt.Errorf("files: %w", err)
		}
		if err := checkFallbackPagesExist(m, list); err != nil {
			return err
		}
		sources = append(sources, list...)
	}

	return p.writeArchive(sources)
}

// writeArchive writes the files to p.out as a tar archive, which ends with two blocks of zeros.
func (p *packer) writeArchive(sources []sourceFile) error {
	total := int64(2 * tarBlockSize)
	for _, s := range sources {
		total += maxEntryHeaderBytes + roundUpToBlock(s.size)
	}
	p.out.Grow(int(total) + bytes.MinRead) // io.Copy needs spare capacity to detect EOF

	for _, s := range sources {
		if err := p.writeEntry(s); err != nil {
			return err
		}
	}
	p.writeZeros(2 * tarBlockSize)

	if size := int64(p.out.Len()); size > maxArchiveBytes {
		return fmt.Errorf("the program and the static files have %d MiB together, and the limit is %d MiB: remove files, or serve the large ones from a blob store", size>>20, maxArchiveBytes>>20)
	}
	return nil
}

func (p *packer) findModule(m *perigee.Manifest) ([]sourceFile, error) {
	if p.Wasm != nil {
		p.wasmSize = int64(len(p.Wasm))
		return []sourceFile{inMemory(wasmEntryName, p.Wasm)}, nil
	}
	at := cleanPath(m.Wasm)
	info, err := p.root.Lstat(at)
	switch {
	case errors.Is(err, fs.ErrNotExist) && m.Build != "":
		return nil, fmt.Errorf("wasm: there is no %s: run the build command of the manifest first (%s)", at, m.Build)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("wasm: there is no %s: build it first, or correct the path", at)
	case err != nil:
		return nil, fmt.Errorf("wasm: %w", err)
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("wasm: %s is %s: name a regular file", at, describeFileType(info.Mode()))
	case info.Size() == 0:
		return nil, fmt.Errorf("wasm: %s is empty: build it again", at)
	case info.Size() > int64(MaxWasm):
		return nil, fmt.Errorf("wasm: %s has %d bytes: the limit is %s; build without debug information (for Go: -ldflags='-s -w')", at, info.Size(), MaxWasm)
	}
	p.wasmSize = info.Size()
	return []sourceFile{{path: at, name: wasmEntryName, size: info.Size()}}, nil
}

// listStaticFiles lists the static files in archive order.
func (p *packer) listStaticFiles(m *perigee.Manifest) ([]sourceFile, error) {
	dir := cleanPath(m.Files)
	list, err := p.selectStaticFiles(m)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b sourceFile) int { return strings.Compare(a.name, b.name) })
	if len(list) > MaxStaticFiles {
		return nil, fmt.Errorf("%s has %d files, and the limit is %d: list unused ones in .assetsignore, or serve them from a blob store", dir, len(list), MaxStaticFiles)
	}

	// The tree applies the checks that a node makes when it reads the bundle. Zero limits select the defaults.
	tree := newStaticTree(Limits{})
	for i, s := range list {
		if i > 0 && s.name == list[i-1].name {
			return nil, fmt.Errorf("%s and %s are the same name after Unicode normalization: remove one", quote(list[i-1].path), quote(s.path))
		}

		// The file has no offset in the archive yet, so 0 stands in for it.
		if err := tree.add(s.name[len(filesPrefix):], 0, s.size); err != nil {
			return nil, fmt.Errorf("%s: %w", quote(s.path), err)
		}
	}
	return list, nil
}

// selectStaticFiles lists the files that the selector allows, and records its warnings.
func (p *packer) selectStaticFiles(m *perigee.Manifest) (list []sourceFile, _ error) {
	if p.Placed != nil {
		return p.placedFiles()
	}

	dir := cleanPath(m.Files)
	info, err := p.root.Lstat(dir)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("%s is %s: name a directory", dir, describeFileType(info.Mode()))
	}

	top := path.Clean(p.StaticDir)
	selector := WithManifestRules(p.Selector, m, top)
	entries, err := selector.List(top)
	if err != nil {
		return nil, err
	}
	p.notes = selector.Warnings(entries)

	for _, e := range entries {
		name := strings.TrimPrefix(e.Name, top+"/")
		text, isRuleFile := p.RuleFiles[name]
		switch {
		case e.Reason != "":
		case !e.Mode.IsRegular():
			return nil, errIrregularFile(e)
		case isRuleFile:
			list = append(list, inMemory(filesPrefix+name, text))
		default:
			content := selector.CheckedContents(e)
			list = append(list, sourceFile{path: path.Join(dir, name), name: filesPrefix + norm.NFC.String(name), size: e.Size, content: content})
		}
	}
	return list, nil
}

func (p *packer) placedFiles() (list []sourceFile, _ error) {
	for name, e := range p.Placed {
		if !e.Mode.IsRegular() {
			return nil, errIrregularFile(e)
		}
		list = append(list, sourceFile{path: e.Name, name: filesPrefix + norm.NFC.String(name), size: e.Size})
	}
	return list, nil
}

func errIrregularFile(e selection.Entry) error {
	return fmt.Errorf("%s is %s: a bundle holds only regular files, so copy or remove it", e.Name, describeFileType(e.Mode))
}

// checkFallbackPagesExist checks that the fallback and not_found pages are among the static files.
func checkFallbackPagesExist(m *perigee.Manifest, list []sourceFile) error {
	for _, page := range []struct{ key, name string }{{"fallback", m.Fallback}, {"not_found", m.NotFound}} {
		name := filesPrefix + norm.NFC.String(cleanPath(page.name))
		if page.name != "" && !slices.ContainsFunc(list, func(s sourceFile) bool { return s.name == name }) {
			return fmt.Errorf("%s: there is no %s in %s: create it, or correct the path", page.key, cleanPath(page.name), cleanPath(m.Files))
		}
	}
	return nil
}

func (p *packer) writeEntry(s sourceFile) error {
	h, err := encodeEntryHeaders(s.name, s.size)
	if err != nil {
		return err
	}
	p.out.Write(h)
	if s.path == "" || s.content != nil {
		p.out.Write(s.content)
		p.writeZeros(int(roundUpToBlock(s.size) - s.size))
		return nil
	}
	f, err := p.root.Open(s.path)
	if err != nil {
		return err
	}
	defer f.Close()
	// Read one extra byte to detect a file that has grown.
	n, err := io.Copy(&p.out, io.LimitReader(f, s.size+1))
	if err != nil {
		return fmt.Errorf("read %s: %w", s.path, err)
	}
	if n != s.size {
		return fmt.Errorf("%s changed while it was packed: try again", s.path)
	}
	p.writeZeros(int(roundUpToBlock(n) - n))
	return nil
}

func (p *packer) writeZeros(n int) { p.out.Write(make([]byte, n)) }

// describeFileType describes a file type for error messages.
func describeFileType(m fs.FileMode) string {
	switch {
	case m&fs.ModeSymlink != 0:
		return "a symbolic link"
	case m&fs.ModeDir != 0:
		return "a directory"
	case m&fs.ModeSocket != 0:
		return "a socket"
	case m&fs.ModeNamedPipe != 0:
		return "a pipe"
	case m&fs.ModeDevice != 0:
		return "a device"
	case m.IsRegular():
		return "a file"
	}
	return "a special file"
}
