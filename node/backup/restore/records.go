package restore

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/strict"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/store"
)

// maxImportRecord is enough for the largest value, even if every byte is written as a six-character escape.
const maxImportRecord = 64 << 20

// importReader reads the format of `perigee state export`. A record may span several lines, as in the output of jq.
type importReader struct {
	input   io.LimitedReader
	decoder *json.Decoder
	unread  bytes.Buffer // input that the decoder has buffered but not consumed
	line    int          // the line on which unread begins
}

// importRecord is a record of an export or of an undo file.
type importRecord struct {
	perigee.ExportedKey
	Deleted bool
}

// untyped is the type with which a value without one is read.
const untyped = "application/octet-stream"

// cost returns how much the record counts towards the size of its bucket.
func (e importRecord) cost() int64 {
	return (&store.Entry{Key: e.Key, Type: e.Type, Size: len(e.Data()), Removed: e.Deleted}).Cost()
}

// sameValue reports whether a reader could not tell the values apart.
func (e importRecord) sameValue(other importRecord) bool {
	return e.Deleted == other.Deleted && cmp.Or(e.Type, untyped) == cmp.Or(other.Type, untyped) && bytes.Equal(e.Data(), other.Data())
}

func newImportReader(from io.Reader) *importReader {
	r := &importReader{input: io.LimitedReader{R: strict.NewTextReader(from)}, line: 1}
	r.decoder = json.NewDecoder(io.TeeReader(&r.input, &r.unread))
	return r
}

// next returns the next record, or io.EOF.
func (r *importReader) next() (e importRecord, err error) {
	var raw json.RawMessage
	start := r.decoder.InputOffset()
	r.input.N = maxImportRecord
	switch err = r.decoder.Decode(&raw); {
	case err == nil:
		e, err = parseImportRecord(raw)
	case r.input.N == 0:
		err = fmt.Errorf("the record has more than %d MiB", maxImportRecord>>20)
	case err == io.EOF:
		return e, io.EOF
	default:
		err = fmt.Errorf("invalid JSON: %w", err)
	}
	if err != nil {
		text := r.unread.Bytes()
		blank := text[:len(text)-len(bytes.TrimLeft(text, " \t\r\n"))]
		return e, fmt.Errorf("line %d: %w", r.line+bytes.Count(blank, []byte("\n")), err)
	}
	r.line += bytes.Count(r.unread.Next(int(r.decoder.InputOffset()-start)), []byte("\n"))
	return e, nil
}

// jsonEscape matches the escapes of a JSON text from left to right. Its group matches a surrogate without a partner.
var jsonEscape = regexp.MustCompile(`(?i)\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.`)

// parseImportRecord rejects everything that encoding/json would silently replace or drop.
func parseImportRecord(raw []byte) (e importRecord, err error) {
	if !utf8.Valid(raw) {
		return e, errors.New(`invalid UTF-8: save the file as UTF-8, and use "base64" for binary values`)
	}
	for rest := raw; ; {
		m := jsonEscape.FindSubmatchIndex(rest)
		if m == nil {
			break
		}
		if m[2] >= 0 {
			return e, fmt.Errorf(`unpaired surrogate %s: use "base64" for binary values`, rest[m[2]:m[3]])
		}
		rest = rest[m[1]:]
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	if open, _ := d.Token(); open != json.Delim('{') {
		return e, errors.New(`expected an object such as {"key": "anna", "value": "tea"}`)
	}
	fields := map[string]any{"key": &e.Key, "value": &e.Value, "base64": &e.Base64, "type": &e.Type, "etag": &e.ETag, "modified": &e.Modified, "deleted": &e.Deleted}
	for d.More() {
		token, _ := d.Token() // raw is valid JSON
		name := strings.ToLower(fmt.Sprint(token))
		if fields[name] == nil {
			return e, fmt.Errorf("unknown or repeated field %.40q: the fields are key, value, base64, type, etag, modified and deleted", token)
		}
		if err := d.Decode(fields[name]); err != nil {
			return e, fmt.Errorf("invalid field %q: %w", name, err)
		}
		delete(fields, name)
	}
	switch {
	case e.Key == "" || len(e.Key) > kv.MaxKey:
		return e, fmt.Errorf(`"key" must have 1 to %d bytes`, kv.MaxKey)
	case e.Deleted && (e.Value != nil || e.Base64 != nil):
		return e, errors.New(`a record with "deleted" cannot have a value`)
	case !e.Deleted && (e.Value == nil) == (e.Base64 == nil):
		return e, errors.New(`exactly one of "value" and "base64" must be a string`)
	case strings.ContainsFunc(e.Type, func(c rune) bool { return c != '\t' && unicode.IsControl(c) }):
		return e, errors.New(`"type" contains a control character`)
	}
	return e, nil
}
