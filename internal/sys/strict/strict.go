// Package strict decodes user-written TOML files, such as manifests and node settings, with errors that give the file,
// line, column, key and violated rule. Unknown keys are always errors, with a suggestion for likely typos.
//
// Validating values is the caller's job. The caller decodes into a struct that holds the defaults, so an absent key
// keeps its default while an empty one overrides it. It then validates the struct and calls Doc.AddPositions to add positions
// to any problems.
//
// The files of other tools, such as Wrangler, may have unknown keys. CheckKeys names them in warnings.
//
// The package is stateless and starts no goroutines. Only the Read functions perform I/O. Input size limits bound its
// time and memory use.
package strict

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// MaxBytes is the file size limit for Decode and ReadFile.
const MaxBytes = 64 << 10

// Doc records the position of each key in a decoded file. It is immutable.
type Doc struct {
	file       string
	text       []byte
	keyOffsets map[string]int // key path -> offset of its last part
}

// ReadFile reads a file of at most MaxBytes.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, MaxBytes+1))
	if err != nil {
		return nil, err
	}
	if len(b) > MaxBytes {
		return nil, fmt.Errorf("read %s: the file is larger than the limit of %d KiB", path, MaxBytes>>10)
	}
	return b, nil
}

// Decode reads b into v, a pointer to a struct whose fields have toml tags and hold the defaults.
// Keys are case-sensitive. The file name is only for errors. An error is of type Problems. On
// error v may be partly filled.
func Decode(file string, b []byte, v any) (*Doc, error) {
	if len(b) > MaxBytes {
		return nil, Problems{{File: file, Text: fmt.Sprintf("the file is larger than the limit of %d KiB", MaxBytes>>10)}}
	}
	doc := &Doc{file: file, text: bytes.Clone(NormalizeEncoding(b)), keyOffsets: map[string]int{}}
	w := schemaChecker{doc: doc, root: reflect.TypeOf(v).Elem(), arrayLengths: map[string]int{}}
	w.walk()
	if w.syntaxErr == nil && len(w.problems) > 0 {
		return nil, w.problems
	}
	err := toml.Unmarshal(doc.text, v)
	if err == nil {
		err = w.syntaxErr // nil as well, unless parser and decoder disagree
	}
	if err != nil {
		return nil, Problems{doc.problemFromError(err)}
	}
	return doc, nil
}

// problemFromError converts an error from the TOML library to a Problem.
func (d *Doc) problemFromError(err error) Problem {
	p := Problem{File: d.file, Text: strings.TrimPrefix(err.Error(), "toml: ")}
	if at, ok := errors.AsType[*toml.DecodeError](err); ok {
		p.Line, p.Column = at.Position()
		p.Key = strings.Join(at.Key(), ".")
		p.Text = cmp.Or(describeStrayCharacter(d.text, at), p.Text)
	}
	return p
}

// AddPositions adds the file, line and column to Problems and returns other errors unchanged. A key that is absent from the
// file gets the position of its nearest enclosing table, if any.
func (d *Doc) AddPositions(err error) error {
	var found Problems
	if !errors.As(err, &found) {
		return err
	}
	placed := make(Problems, len(found))
	for i, p := range found {
		p.File = d.file
		if at, ok := d.findKeyOffset(p.Key); ok {
			p.Line, p.Column = d.position(at)
		}
		placed[i] = p
	}
	return placed
}

// Has reports whether the file defines key or any key nested under it.
func (d *Doc) Has(key string) bool {
	for path := range d.keyOffsets {
		if path == key || strings.HasPrefix(path, key+".") {
			return true
		}
	}
	return false
}

func (d *Doc) findKeyOffset(key string) (offset int, ok bool) {
	for key != "" {
		if at, ok := d.keyOffsets[key]; ok {
			return at, true
		}
		key = key[:max(0, strings.LastIndexAny(key, ".["))]
	}
	return 0, false
}

// position returns the line and the column, in bytes, of an offset; both count from 1.
func (d *Doc) position(offset int) (line, column int) {
	before := d.text[:offset]
	return 1 + bytes.Count(before, []byte("\n")), offset - bytes.LastIndexByte(before, '\n')
}

func (d *Doc) offset(n *unstable.Node) int { return int(n.Raw.Offset) }
