package bundle

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
)

// Bundle is a parsed and validated archive. It is immutable and safe for concurrent use.
type Bundle struct {
	Digest perigee.Digest // digest of the archive
	Size   int64          // bytes of the archive
	Wasm   []byte         // the unvalidated module; empty for a source program
	Source fs.FS          // the source program's files; nil for a Wasm module
	Files  fs.FS          // the static files, read-only; empty, never nil, when the function has none

	Migrations fs.FS // DATABASE/FILE; empty, never nil, when the function has none

	Processes         map[string]Process // a container's process for each architecture; nil for other functions
	containerFunction string
}

// Read reads an untrusted archive into memory. It accepts only the canonical form that Pack writes, and stops at the
// first violation of a rule or limit. Memory use is proportional to the bytes received, regardless of the sizes in the
// headers.
func Read(r io.Reader, l Limits) (*Bundle, error) {
	var content bytes.Buffer
	h := digest.New()
	s := newScanner(io.TeeReader(r, io.MultiWriter(&content, h)), l)
	if err := s.scan(); err != nil {
		return nil, fmt.Errorf("read bundle: %w", err)
	}
	b := content.Bytes()
	return s.toBundle(digest.FromHash(h), b[tarBlockSize:tarBlockSize+s.wasmSize:tarBlockSize+s.wasmSize], bytes.NewReader(b)), nil
}

// archiveScanner parses an archive in one sequential pass.
type archiveScanner struct {
	r          io.Reader
	wasmSize   int64     // size of the module, which follows the first block; 0 for a source program
	sourceTree *fileTree // the source program's files
	staticTree *fileTree // the static files
	migrations *fileTree
	container  containerEntry
	offset     int64 // bytes read
}

func newScanner(r io.Reader, l Limits) *archiveScanner {
	return &archiveScanner{r: r, sourceTree: newProgramTree(l), staticTree: newStaticTree(l), migrations: newFileTree(l)}
}

// toBundle returns the scanned archive as a Bundle.
func (s *archiveScanner) toBundle(d perigee.Digest, wasm []byte, content io.ReaderAt) *Bundle {
	b := &Bundle{Digest: d, Size: s.offset, Wasm: wasm, Files: &archiveFS{s.staticTree.nodes, content}}
	b.Migrations = &archiveFS{s.migrations.nodes, content}
	b.Processes, b.containerFunction = s.container.Processes, s.container.Function
	if s.wasmSize == 0 && b.Processes == nil {
		b.Source = &archiveFS{s.sourceTree.nodes, content}
	}
	return b
}

// scan reads everything up to the end of r.
func (s *archiveScanner) scan() error {
	name, size, err := s.readEntryHeader()
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(name, sourcePrefix):
		name, size, err = s.scanFiles(s.sourceTree, sourcePrefix, name, size)
	case name == containerEntryName:
		if err := s.scanContainer(size); err != nil {
			return err
		}
		name, size, err = s.readEntryHeader()
	case name != wasmEntryName:
		return fmt.Errorf("entry %s: the first entry of a bundle archive must be %q, or a file in the directory %q", quote(name), wasmEntryName, sourcePrefix)
	case size == 0 || size > int64(s.staticTree.limits.Wasm):
		return fmt.Errorf("entry %s: invalid size of %d bytes, expected 1 to %s", quote(name), size, s.staticTree.limits.Wasm)
	default:
		s.wasmSize = size
		if err := s.copyContent(io.Discard, size); err != nil {
			return err
		}
		name, size, err = s.readEntryHeader()
	}
	if err == nil {
		name, size, err = s.scanFiles(s.staticTree, filesPrefix, name, size)
	}
	if err == nil {
		name, _, err = s.scanFiles(s.migrations, migrationsPrefix, name, size)
	}
	if err == nil {
		return fmt.Errorf("entry %s: after the function's code, a bundle archive may contain only static files in the directory %q", quote(name), filesPrefix)
	}
	if !errors.Is(err, errEndOfArchive) {
		return err
	}
	s.sourceTree.sortEntries()
	s.staticTree.sortEntries()
	s.migrations.sortEntries()
	return s.checkEndMarker()
}

// scanFiles adds consecutive entries with the given prefix to t, starting with the header already read. It returns the
// next header's name and size.
func (s *archiveScanner) scanFiles(t *fileTree, prefix, name string, size int64) (string, int64, error) {
	for {
		path, ok := strings.CutPrefix(name, prefix)
		if !ok {
			return name, size, nil
		}
		if err := t.add(path, s.offset, size); err != nil {
			return "", 0, fmt.Errorf("entry %s: %w", quote(name), err)
		}
		h := digest.New()
		if err := s.copyContent(h, size); err != nil {
			return "", 0, err
		}
		t.nodes[path].digest = digest.FromHash(h)
		var err error
		if name, size, err = s.readEntryHeader(); err != nil {
			return "", 0, err
		}
	}
}

// errEndOfArchive is returned by readEntryHeader for the zero block that ends an archive.
var errEndOfArchive = errors.New("end of archive")

// readEntryHeader reads an entry's header, including any pax header, and checks that it is canonical.
func (s *archiveScanner) readEntryHeader() (name string, size int64, err error) {
	name, size, kind, err := s.readHeaderBlock()
	if err != nil || kind == tarTypeRegular {
		return name, size, err
	}

	// A canonical pax header holds only a path, and only one that does not fit into a ustar header.
	if name != paxHeaderName || size > maxPaxRecordBytes {
		return "", 0, errInvalidPaxHeader
	}
	var record strings.Builder
	if err := s.copyContent(&record, size); err != nil {
		return "", 0, err
	}
	_, long, _ := strings.Cut(strings.TrimSuffix(record.String(), "\n"), " path=")
	if _, _, short := splitUstarName(long); short || paxRecord(long) != record.String() {
		return "", 0, errInvalidPaxHeader
	}

	name, size, kind, err = s.readHeaderBlock()
	wrongEntry := err == nil && (kind != tarTypeRegular || name != longNamePlaceholder)
	if errors.Is(err, errEndOfArchive) || wrongEntry {
		return "", 0, fmt.Errorf("entry %s: a pax header for a long path must be followed by a tar entry with the placeholder name %q", quote(long), longNamePlaceholder)
	}
	return long, size, err
}

var errInvalidPaxHeader = errors.New("invalid pax header: only a long path record is allowed")

// readHeaderBlock reads one header.
func (s *archiveScanner) readHeaderBlock() (name string, size int64, kind byte, err error) {
	var h [tarBlockSize]byte
	if err := s.readFull(h[:]); err != nil {
		return "", 0, 0, err
	}
	if h == [tarBlockSize]byte{} {
		return "", 0, 0, errEndOfArchive
	}
	name = trimAtNUL(h[0:100])
	if prefix := trimAtNUL(h[345:500]); prefix != "" {
		name = prefix + "/" + name
	}
	if kind = h[156]; kind != tarTypeRegular && kind != tarTypePax {
		return "", 0, 0, fmt.Errorf("entry %s: it is %s: only regular files are allowed", quote(name), describeTarType(kind))
	}
	for _, c := range h[124:135] {
		if c < '0' || c > '7' {
			return "", 0, 0, fmt.Errorf("entry %s: the tar header's size is not 11 octal digits", quote(name))
		}
		size = size<<3 | int64(c-'0')
	}
	only, err := ustarHeader(kind, name, size)
	switch {
	case err == nil && only == h:
		return name, size, kind, nil
	case kind == tarTypePax:
		return "", 0, 0, errInvalidPaxHeader
	}
	return "", 0, 0, fmt.Errorf("entry %s: the tar header is not canonical: it must be in ustar format and set only a name and a size", quote(name))
}

// copyContent copies the contents of an entry, and checks their padding.
func (s *archiveScanner) copyContent(to io.Writer, size int64) error {
	n, err := io.CopyN(to, s.r, size)
	s.offset += n
	if err != nil {
		return explainUnexpectedEOF(err)
	}
	var pad [tarBlockSize]byte
	rest := pad[:roundUpToBlock(size)-size]
	if err := s.readFull(rest); err != nil {
		return err
	}
	if pad != [tarBlockSize]byte{} {
		return fmt.Errorf("padding before byte %d is not zero", s.offset)
	}
	return nil
}

// checkEndMarker checks that the first zero block is followed by a second one and then EOF.
func (s *archiveScanner) checkEndMarker() error {
	var zeros [tarBlockSize]byte
	if err := s.readFull(zeros[:]); err != nil {
		return err
	}
	if zeros != [tarBlockSize]byte{} {
		return fmt.Errorf("invalid end marker: the archive must end with two blocks of zeros")
	}
	var one [1]byte
	switch n, err := io.ReadFull(s.r, one[:]); {
	case n > 0:
		return fmt.Errorf("unexpected data after the end of the archive, at byte %d", s.offset)
	case !errors.Is(err, io.EOF):
		return err
	}
	return nil
}

func (s *archiveScanner) readFull(b []byte) error {
	n, err := io.ReadFull(s.r, b)
	s.offset += int64(n)
	return explainUnexpectedEOF(err)
}

// explainUnexpectedEOF converts an unexpected EOF into a descriptive error.
func explainUnexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("the archive is truncated: %w", io.ErrUnexpectedEOF)
	}
	return err
}

// trimAtNUL returns a field up to its first zero byte.
func trimAtNUL(field []byte) string {
	before, _, _ := bytes.Cut(field, []byte{0})
	return string(before)
}

// describeTarType describes a tar entry type for error messages.
func describeTarType(c byte) string {
	switch c {
	case '1':
		return "a hard link"
	case '2':
		return "a symbolic link"
	case '3', '4':
		return "a device"
	case '5':
		return "a directory"
	case '6':
		return "a pipe"
	case 'g':
		return "a pax header"
	case 'S', 'L', 'K':
		return "a GNU extension"
	}
	return fmt.Sprintf("of type %q", c)
}
