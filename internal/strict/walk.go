package strict

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// walker checks a TOML file against its target type in one pass. It records key positions and reports unknown keys and
// type mismatches. Its recursion is bounded by the depth of the type.
type walker struct {
	doc      *Doc
	root     reflect.Type
	arrays   map[string]int // number of elements seen per [[table]] path
	problems Problems
	syntax   error
}

func (w *walker) walk() {
	var p unstable.Parser
	p.Reset(w.doc.text)
	table, path := w.root, ""
	for p.NextExpression() {
		e := p.Expression()
		switch e.Kind {
		case unstable.Table, unstable.ArrayTable:
			table, path = w.header(e)
		case unstable.KeyValue:
			if table != nil { // nil after an invalid table header
				w.keyValue(table, path, e)
			}
		}
	}
	w.syntax = p.Error()
}

// header resolves a [table] or [[table]] header to its type and path. The type is nil if the header is invalid.
func (w *walker) header(e *unstable.Node) (reflect.Type, string) {
	t, path, last := w.follow(w.root, "", e.Key())
	if t == nil {
		return nil, ""
	}
	if e.Kind == unstable.ArrayTable {
		if t.Kind() != reflect.Slice || !isTable(t.Elem()) {
			w.addProblem(path, last, "is not a list of tables: want %s", describeType(t, path))
			return nil, ""
		}
		path = fmt.Sprintf("%s[%d]", path, w.arrays[path])
		w.arrays[path[:strings.LastIndexByte(path, '[')]]++
		w.recordPosition(path, last)
		return t.Elem(), path
	}
	if !isTable(t) && t.Kind() != reflect.Map {
		w.addProblem(path, last, "is not a table: want %s", describeType(t, path))
		return nil, ""
	}
	return t, path
}

func (w *walker) keyValue(t reflect.Type, path string, e *unstable.Node) {
	t, path, last := w.follow(t, path, e.Key())
	if t != nil {
		w.value(t, path, last, e.Value())
	}
}

// follow resolves a dotted key. As in TOML, an intermediate part that names an array of tables refers to its latest
// element.
func (w *walker) follow(t reflect.Type, path string, key unstable.Iterator) (reflect.Type, string, *unstable.Node) {
	var part *unstable.Node
	for key.Next() {
		if n := w.arrays[path]; t.Kind() == reflect.Slice && n > 0 {
			t, path = t.Elem(), fmt.Sprintf("%s[%d]", path, n-1)
		}
		part = key.Node()
		name := string(part.Data)
		next := field(t, name)
		if next == nil {
			w.unknown(t, path, name, part)
			return nil, "", nil
		}
		t, path = next, join(path, name)
		w.recordPosition(path, part)
	}
	return t, path, part
}

// value type-checks a value, recursing into arrays and inline tables.
func (w *walker) value(t reflect.Type, path string, key, v *unstable.Node) {
	if !fits(t, v.Kind) {
		w.addProblem(path, key, "got %s: want %s", describeKind(v.Kind), describeType(t, path))
		return
	}
	i := 0
	for children := v.Children(); children.Next(); {
		child := children.Node()
		switch {
		case v.Kind == unstable.InlineTable && child.Kind == unstable.KeyValue:
			w.keyValue(t, path, child)
		case v.Kind == unstable.Array && child.Kind != unstable.Comment:
			elem := fmt.Sprintf("%s[%d]", path, i)
			w.recordPosition(elem, key)
			w.value(t.Elem(), elem, key, child)
			i++
		}
	}
}

func (w *walker) recordPosition(path string, at *unstable.Node) {
	if _, ok := w.doc.where[path]; !ok {
		w.doc.where[path] = w.doc.offset(at)
	}
}

func (w *walker) addProblem(path string, at *unstable.Node, format string, args ...any) {
	line, column := w.doc.position(w.doc.offset(at))
	w.problems = append(w.problems, Problem{w.doc.file, line, column, path, fmt.Sprintf(format, args...)})
}

// unknown reports an unknown key and suggests a correction.
func (w *walker) unknown(t reflect.Type, path, name string, at *unstable.Node) {
	if !isTable(t) {
		w.addProblem(path, at, "cannot have nested keys: want %s", describeType(t, path))
		return
	}
	place := "at the top level"
	if path != "" {
		place = "in [" + path + "]"
	}
	text := fmt.Sprintf("unknown key %s %s", quote(name), place)
	switch near := Near(name, names(t)); {
	case near != "":
		text += fmt.Sprintf("; did you mean %q?", near)
	case path != "" && field(w.root, name) != nil:
		text += "; it belongs at the top of the file, above the first [table]"
	case w.findInOtherTable(name) != "":
		text += fmt.Sprintf("; did you mean %s?", w.findInOtherTable(name))
	default:
		known := names(t)
		slices.Sort(known)
		text += "; known: " + strings.Join(known, ", ")
	}
	w.addProblem("", at, "%s", text)
}

// findInOtherTable returns the path of a key with this name in another table, or "".
func (w *walker) findInOtherTable(name string) string {
	for _, key := range Keys(reflect.New(w.root).Interface()) {
		if _, last, ok := cutLast(key, '.'); ok && last == name {
			return key
		}
	}
	return ""
}

func cutLast(s string, sep byte) (before, after string, ok bool) {
	i := strings.LastIndexByte(s, sep)
	if i < 0 {
		return s, "", false
	}
	return s[:i], s[i+1:], true
}

func join(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// quote truncates and quotes user input for an error message.
func quote(s string) string { return strconv.Quote(s[:min(len(s), 80)]) }

func fits(t reflect.Type, k unstable.Kind) bool {
	switch {
	case isText(t):
		return k == unstable.String
	case t.Kind() == reflect.Bool:
		return k == unstable.Bool
	case t.Kind() == reflect.Slice:
		return k == unstable.Array
	case t.Kind() == reflect.Map || t.Kind() == reflect.Struct:
		return k == unstable.InlineTable
	}
	return k == unstable.Integer
}

// describeType describes the TOML value expected for type t.
func describeType(t reflect.Type, path string) string {
	switch {
	case isText(t) && t.Kind() == reflect.String:
		return "text in double quotes"
	case isText(t):
		return "a value with its unit, in double quotes"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.Slice && isTable(t.Elem()):
		return "a list of tables, each under [[" + path + "]]"
	case t.Kind() == reflect.Slice:
		return "a list in [ ]"
	case t.Kind() == reflect.Map || t.Kind() == reflect.Struct:
		return "a table"
	}
	return "a whole number"
}

func describeKind(k unstable.Kind) string {
	switch k {
	case unstable.String:
		return "text"
	case unstable.Integer:
		return "a whole number"
	case unstable.Float:
		return "a number with a fraction"
	case unstable.Bool:
		return "true or false"
	case unstable.Array:
		return "a list"
	case unstable.InlineTable:
		return "a table"
	}
	return "a date or time"
}
