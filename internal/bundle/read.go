package bundle

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/digest"
)

// Bundle is a parsed and validated archive. It is immutable and safe for concurrent use.
type Bundle struct {
	Digest perigee.Digest // digest of the archive
	Size   int64          // bytes of the archive
	Wasm   []byte         // the unvalidated module; empty for a source program
	Source fs.FS          // the source program's files; nil for a Wasm module
	Files  fs.FS          // read-only; empty, never nil, when the function has none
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
	return s.bundle(digest.Of(h), b[blockSize:blockSize+s.wasmSize:blockSize+s.wasmSize], bytes.NewReader(b)), nil
}

// scanner parses an archive in one sequential pass.
type scanner struct {
	r        io.Reader
	wasmSize int64 // size of the module, which follows the first block; 0 for a source program
	source   *tree // the program
	tree     *tree // the static files
	at       int64 // bytes read
}

func newScanner(r io.Reader, l Limits) *scanner {
	return &scanner{r: r, source: newProgramTree(l), tree: newTree(l)}
}

// bundle returns the scanned archive as a Bundle.
func (s *scanner) bundle(d perigee.Digest, wasm []byte, content io.ReaderAt) *Bundle {
	b := &Bundle{Digest: d, Size: s.at, Wasm: wasm, Files: &files{s.tree.nodes, content}}
	if s.wasmSize == 0 {
		b.Source = &files{s.source.nodes, content}
	}
	return b
}

// scan reads everything up to the end of r.
func (s *scanner) scan() error {
	name, size, err := s.header()
	switch {
	case err != nil:
		return err
	case strings.HasPrefix(name, sourcePrefix):
		name, size, err = s.files(s.source, sourcePrefix, name, size)
	case name != wasmEntry:
		return fmt.Errorf("entry %s: the first must be %q, or below %q", quote(name), wasmEntry, sourcePrefix)
	case size == 0 || size > int64(s.tree.limits.Wasm):
		return fmt.Errorf("entry %s: invalid size of %d bytes, expected 1 to %s", quote(name), size, s.tree.limits.Wasm)
	default:
		s.wasmSize = size
		if err := s.content(io.Discard, size); err != nil {
			return err
		}
		name, size, err = s.header()
	}
	if err == nil {
		name, _, err = s.files(s.tree, filesPrefix, name, size)
	}
	if err == nil {
		return fmt.Errorf("entry %s: only names below %q may follow the module", quote(name), filesPrefix)
	}
	if !errors.Is(err, errEnd) {
		return err
	}
	s.source.finish()
	s.tree.finish()
	return s.end()
}

// files adds consecutive entries with the given prefix to t, starting with the header already read. It returns the next
// header's name and size.
func (s *scanner) files(t *tree, prefix, name string, size int64) (string, int64, error) {
	for {
		path, ok := strings.CutPrefix(name, prefix)
		if !ok {
			return name, size, nil
		}
		if err := t.add(path, s.at, size); err != nil {
			return "", 0, fmt.Errorf("entry %s: %w", quote(name), err)
		}
		h := digest.New()
		if err := s.content(h, size); err != nil {
			return "", 0, err
		}
		t.nodes[path].digest = digest.Of(h)
		var err error
		if name, size, err = s.header(); err != nil {
			return "", 0, err
		}
	}
}

// errEnd is returned by header for the zero block that ends an archive.
var errEnd = errors.New("end of archive")

// header reads an entry's header, including any pax header, and checks that it is canonical.
func (s *scanner) header() (name string, size int64, err error) {
	name, size, kind, err := s.block()
	if err != nil || kind == regular {
		return name, size, err
	}
	if name != extendedName || size > maxRecord {
		return "", 0, errPax
	}
	var record strings.Builder
	if err := s.content(&record, size); err != nil {
		return "", 0, err
	}
	_, long, _ := strings.Cut(strings.TrimSuffix(record.String(), "\n"), " path=")
	if _, _, short := splitName(long); short || paxRecord(long) != record.String() {
		return "", 0, errPax
	}
	name, size, kind, err = s.block()
	if errors.Is(err, errEnd) || err == nil && (kind != regular || name != longName) {
		return "", 0, fmt.Errorf("entry %s: a file with the name %q must follow its pax header", quote(long), longName)
	}
	return long, size, err
}

var errPax = errors.New("invalid pax header: only a long path record is allowed")

// block reads one header.
func (s *scanner) block() (name string, size int64, kind byte, err error) {
	var h [blockSize]byte
	if err := s.full(h[:]); err != nil {
		return "", 0, 0, err
	}
	if h == [blockSize]byte{} {
		return "", 0, 0, errEnd
	}
	name = text(h[0:100])
	if prefix := text(h[345:500]); prefix != "" {
		name = prefix + "/" + name
	}
	if kind = h[156]; kind != regular && kind != extended {
		return "", 0, 0, fmt.Errorf("entry %s: it is %s: only regular files are allowed", quote(name), entryKind(kind))
	}
	for _, c := range h[124:135] {
		if c < '0' || c > '7' {
			return "", 0, 0, fmt.Errorf("entry %s: the size is not 11 octal digits", quote(name))
		}
		size = size<<3 | int64(c-'0')
	}
	only, err := header(kind, name, size)
	switch {
	case err == nil && only == h:
		return name, size, kind, nil
	case kind == extended:
		return "", 0, 0, errPax
	}
	return "", 0, 0, fmt.Errorf("entry %s: the header has more than a name and a size, or is not in ustar form", quote(name))
}

// content copies the contents of an entry, and checks their padding.
func (s *scanner) content(to io.Writer, size int64) error {
	n, err := io.CopyN(to, s.r, size)
	if s.at += n; err != nil {
		return truncatedError(err)
	}
	var pad [blockSize]byte
	rest := pad[:padded(size)-size]
	if err := s.full(rest); err != nil {
		return err
	}
	if pad != [blockSize]byte{} {
		return fmt.Errorf("padding before byte %d is not zero", s.at)
	}
	return nil
}

// end checks that the first zero block is followed by a second one and then EOF.
func (s *scanner) end() error {
	var zeros [blockSize]byte
	if err := s.full(zeros[:]); err != nil {
		return err
	}
	if zeros != [blockSize]byte{} {
		return fmt.Errorf("invalid end marker: the archive must end with two blocks of zeros")
	}
	var one [1]byte
	switch n, err := io.ReadFull(s.r, one[:]); {
	case n > 0:
		return fmt.Errorf("unexpected data after the end of the archive, at byte %d", s.at)
	case !errors.Is(err, io.EOF):
		return err
	}
	return nil
}

func (s *scanner) full(b []byte) error {
	n, err := io.ReadFull(s.r, b)
	s.at += int64(n)
	return truncatedError(err)
}

// truncatedError converts an unexpected EOF into a descriptive error.
func truncatedError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("the archive is truncated: %w", io.ErrUnexpectedEOF)
	}
	return err
}

// text returns a field up to its first zero byte.
func text(field []byte) string {
	before, _, _ := bytes.Cut(field, []byte{0})
	return string(before)
}

// entryKind describes a tar entry type for error messages.
func entryKind(c byte) string {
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
