package sql

import (
	"encoding/json"
	"errors"
	"strconv"
	"unicode/utf8"
)

// Package json costs more than the rest of a query, also because each request starts from a snapshot without its caches. The
// messages of a successful query are therefore written and read here.

func (r *request) appendJSON(b []byte) []byte {
	s := r.Statement
	b = appendString(append(b, `{"statements":[{"sql":`...), s.SQL)
	if len(s.Params) > 0 {
		b = append(b, `,"params":[`...)
		for _, value := range s.Params {
			b = append(append(b, value...), ',')
		}
		b[len(b)-1] = ']'
	}
	b = appendObject(b, `,"named":`, s.Named, func(b []byte, value json.RawMessage) []byte { return append(b, value...) })

	b = appendString(append(b, `}],"connection":`...), r.Connection)
	if r.Transaction {
		b = append(b, `,"transaction":true`...)
	}
	b = appendObject(b, `,"pragmas":`, r.Pragmas, func(b []byte, value int) []byte { return strconv.AppendInt(b, int64(value), 10) })
	if r.Types {
		b = append(b, `,"types":true`...)
	}
	return append(b, '}')
}

// appendObject appends a prefix and an object, unless that is empty.
func appendObject[T any](b []byte, prefix string, fields map[string]T, appendValue func([]byte, T) []byte) []byte {
	if len(fields) == 0 {
		return b
	}

	b = append(append(b, prefix...), '{')
	for name, value := range fields {
		b = append(appendString(b, name), ':')
		b = append(appendValue(b, value), ',')
	}
	b[len(b)-1] = '}'
	return b
}

func appendString(b []byte, s string) []byte {
	if !utf8.ValidString(s) {
		s = string([]rune(s)) // replaces each invalid byte
	}

	const digits = "0123456789abcdef"
	b = append(b, '"')
	start := 0
	for i := range len(s) {
		switch c := s[i]; {
		case c == '"' || c == '\\':
			b = append(append(b, s[start:i]...), '\\', c)
		case c == '\n':
			b = append(append(b, s[start:i]...), '\\', 'n')
		case c < ' ':
			b = append(append(b, s[start:i]...), '\\', 'u', '0', '0', digits[c>>4], digits[c&15])
		default:
			continue
		}
		start = i + 1
	}
	return append(append(b, s[start:]...), '"')
}

func parseResponse(body []byte) (r response, err error) {
	s := &scanner{rest: body}
	s.object(func(name string) {
		switch name {
		case "results":
			s.array(func() { r.Results = append(r.Results, s.result()) })
		case "error":
			s.check(json.Unmarshal(s.value(), &r.Error))
		case "transaction":
			r.Transaction = string(s.value()) == "true"
		case "snapshot":
			r.Snapshot = string(s.value()) == "true"
		case "pragmas":
			r.Pragmas = map[string]int{}
			s.object(func(name string) { r.Pragmas[name] = int(s.integer()) })
		default:
			s.value()
		}
	})
	return r, s.finish()
}

func (s *scanner) result() (r result) {
	s.object(func(name string) {
		switch name {
		case "columns":
			s.array(func() { r.Columns = append(r.Columns, s.text()) })
		case "types":
			s.array(func() { r.Types = append(r.Types, s.text()) })
		case "rows":
			s.array(func() {
				row := make([]json.RawMessage, 0, len(r.Columns))
				s.array(func() { row = append(row, s.value()) })
				r.Rows = append(r.Rows, row)
			})
		case "changes":
			r.Changes = s.integer()
		case "last_row_id":
			r.LastRowID = s.integer()
		default:
			s.value()
		}
	})
	return r
}

func parseDeclarations(body []byte) (list []declaration, err error) {
	s := &scanner{rest: body}
	s.array(func() {
		var d declaration
		s.object(func(name string) {
			switch name {
			case "name":
				d.Name = s.text()
			case "file":
				d.File = s.text()
			case "many":
				d.Many = string(s.value()) == "true"
			default:
				s.value()
			}
		})
		list = append(list, d)
	})
	return list, s.finish()
}

// scanner reads JSON. It checks only the parts that it is asked to decode. After an error, it has no input left.
type scanner struct {
	rest []byte
	err  error
}

var errInvalidJSON = errors.New("invalid JSON")

func (s *scanner) check(err error) {
	if err != nil && s.err == nil {
		s.rest, s.err = nil, err
	}
}

// finish returns an error unless all input was read without one.
func (s *scanner) finish() error {
	s.skipSpace()
	if len(s.rest) > 0 {
		s.check(errInvalidJSON)
	}
	return s.err
}

func (s *scanner) skipSpace() {
	for len(s.rest) > 0 && s.rest[0] <= ' ' {
		s.rest = s.rest[1:]
	}
}

// skip reports whether a character is next, and consumes it then.
func (s *scanner) skip(c byte) bool {
	s.skipSpace()
	if len(s.rest) == 0 || s.rest[0] != c {
		return false
	}
	s.rest = s.rest[1:]
	return true
}

func (s *scanner) expect(c byte) {
	if !s.skip(c) {
		s.check(errInvalidJSON)
	}
}

// array calls element for each value, which that must consume.
func (s *scanner) array(element func()) { s.list('[', ']', element) }

// object calls field for each value, which that must consume.
func (s *scanner) object(field func(name string)) {
	s.list('{', '}', func() {
		name := s.text()
		s.expect(':')
		field(name)
	})
}

// list takes null for an empty list.
func (s *scanner) list(opening, closing byte, element func()) {
	if !s.skip(opening) {
		if string(s.value()) != "null" {
			s.check(errInvalidJSON)
		}
		return
	}
	if s.skip(closing) {
		return
	}

	element()
	for s.skip(',') {
		element()
	}
	s.expect(closing)
}

func (s *scanner) text() string {
	raw := s.value()
	if s.err != nil || raw[0] != '"' {
		s.check(errInvalidJSON)
		return ""
	}
	text, err := decodeString(raw)
	s.check(err)
	return text
}

func (s *scanner) integer() int64 {
	n, err := strconv.ParseInt(string(s.value()), 10, 64)
	s.check(err)
	return n
}

// value returns the next value without decoding it. It is empty only after an error.
func (s *scanner) value() []byte {
	s.skipSpace()
	b := s.rest
	n := valueLength(b)
	if n == 0 || n > len(b) {
		s.check(errInvalidJSON)
		return nil
	}
	s.rest = b[n:]
	return b[:n]
}

// valueLength returns the length of the value at the start of b, or more than len(b) if it does not end.
func valueLength(b []byte) int {
	depth := 0
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c > ',' && c < '[': // digits are the commonest case
			continue
		case c == '"':
			for i++; i < len(b) && b[i] != '"'; i++ {
				if b[i] == '\\' {
					i++
				}
			}
		case c == '[' || c == '{':
			depth++
		case depth == 0 && (c == ',' || c == ']' || c == '}' || c <= ' '):
			return i
		case c == ']' || c == '}':
			depth--
		default:
			continue
		}
		if depth == 0 {
			return i + 1
		}
	}
	return len(b) + depth
}
