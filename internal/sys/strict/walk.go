package strict

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// schemaChecker checks a TOML file against its target type in one pass. It records key positions and reports unknown
// keys and type mismatches. Its recursion is bounded by the depth of the type.
type schemaChecker struct {
	doc          *Doc
	root         reflect.Type
	arrayLengths map[string]int // number of elements seen per [[table]] path
	problems     Problems
	syntaxErr    error
}

func (w *schemaChecker) walk() {
	var p unstable.Parser
	p.Reset(w.doc.text)
	table, path := w.root, ""
	for p.NextExpression() {
		e := p.Expression()
		switch e.Kind {
		case unstable.Table, unstable.ArrayTable:
			table, path = w.resolveTableHeader(e)
		case unstable.KeyValue:
			if table != nil { // nil after an invalid table header
				w.checkKeyValue(table, path, e)
			}
		}
	}
	w.syntaxErr = p.Error()
}

// resolveTableHeader resolves a [table] or [[table]] header to its type and path. The type is nil if the header is
// invalid.
func (w *schemaChecker) resolveTableHeader(e *unstable.Node) (reflect.Type, string) {
	t, path, last := w.resolveDottedKey(w.root, "", e.Key())
	if t == nil {
		return nil, ""
	}
	if e.Kind == unstable.ArrayTable {
		if t.Kind() != reflect.Slice || !isTable(t.Elem()) {
			w.addProblem(path, last, "this key is not a list of tables: want %s", describeType(t, path))
			return nil, ""
		}
		path = fmt.Sprintf("%s[%d]", path, w.arrayLengths[path])
		w.arrayLengths[path[:strings.LastIndexByte(path, '[')]]++
		w.recordPosition(path, last)
		return t.Elem(), path
	}
	if !isTable(t) && t.Kind() != reflect.Map {
		w.addProblem(path, last, "this key is not a table: want %s", describeType(t, path))
		return nil, ""
	}
	return t, path
}

func (w *schemaChecker) checkKeyValue(t reflect.Type, path string, e *unstable.Node) {
	t, path, last := w.resolveDottedKey(t, path, e.Key())
	if t != nil {
		w.checkValue(t, path, last, e.Value())
	}
}

// resolveDottedKey resolves a dotted key. As in TOML, an intermediate part that names an array of tables refers to its
// latest element.
func (w *schemaChecker) resolveDottedKey(t reflect.Type, path string, key unstable.Iterator) (reflect.Type, string, *unstable.Node) {
	var part *unstable.Node
	for key.Next() {
		if n := w.arrayLengths[path]; t.Kind() == reflect.Slice && n > 0 {
			t, path = t.Elem(), fmt.Sprintf("%s[%d]", path, n-1)
		}
		part = key.Node()
		name := string(part.Data)
		next := fieldType(t, name)
		if next == nil {
			w.reportUnknownKey(t, path, name, part)
			return nil, "", nil
		}
		t, path = next, joinKeyPath(path, name)
		w.recordPosition(path, part)
	}
	return t, path, part
}

// checkValue type-checks a value, recursing into arrays and inline tables.
func (w *schemaChecker) checkValue(t reflect.Type, path string, key, v *unstable.Node) {
	if !kindMatchesType(t, v.Kind) {
		w.addProblem(path, key, "got %s: want %s", describeKind(v.Kind), describeType(t, path))
		return
	}
	i := 0
	for children := v.Children(); children.Next(); {
		child := children.Node()
		switch {
		case v.Kind == unstable.InlineTable && child.Kind == unstable.KeyValue:
			w.checkKeyValue(t, path, child)
		case v.Kind == unstable.Array && child.Kind != unstable.Comment:
			elem := fmt.Sprintf("%s[%d]", path, i)
			w.recordPosition(elem, key)
			w.checkValue(t.Elem(), elem, key, child)
			i++
		}
	}
}

func (w *schemaChecker) recordPosition(path string, at *unstable.Node) {
	if _, ok := w.doc.keyOffsets[path]; !ok {
		w.doc.keyOffsets[path] = w.doc.offset(at)
	}
}

func (w *schemaChecker) addProblem(path string, at *unstable.Node, format string, args ...any) {
	line, column := w.doc.position(w.doc.offset(at))
	w.problems = append(w.problems, Problem{w.doc.file, line, column, path, fmt.Sprintf(format, args...)})
}

// keySynonyms maps the words that users know from other products to our keys. Spelling alone would take "bucket" for "budget".
var keySynonyms = map[string]string{
	"bucket": "state", "buckets": "state", "kv": "state",
	"database": "sql", "databases": "sql", "db": "sql", "d1": "sql", "sqlite": "sql",
	"r2": "blob", "durable_objects": "objects", "vars": "env", "domain": "route", "domains": "route",
}

// reportUnknownKey reports an unknown key and suggests a correction.
func (w *schemaChecker) reportUnknownKey(t reflect.Type, path, name string, at *unstable.Node) {
	if !isTable(t) {
		w.addProblem(path, at, "this key cannot have nested keys: want %s", describeType(t, path))
		return
	}
	place := "at the top level"
	if path != "" {
		place = "in [" + path + "]"
	}
	text := fmt.Sprintf("unknown key %s %s", quote(name), place)
	switch near := ClosestMatch(name, tableKeys(t)); {
	case slices.Contains(tableKeys(t), keySynonyms[name]) && keySynonyms[name] != "":
		text += fmt.Sprintf("; did you mean %q?", keySynonyms[name])
	case near != "":
		text += fmt.Sprintf("; did you mean %q?", near)
	case path != "" && fieldType(w.root, name) != nil:
		text += "; it belongs at the top of the file, above the first [table]"
	case w.findInOtherTable(name) != "":
		text += fmt.Sprintf("; did you mean %s?", w.findInOtherTable(name))
	default:
		known := tableKeys(t)
		slices.Sort(known)
		text += "; known: " + strings.Join(known, ", ")
	}
	w.addProblem("", at, "%s", text)
}

// findInOtherTable returns the path of a key with this name in another table, or "".
func (w *schemaChecker) findInOtherTable(name string) string {
	for _, key := range Keys(reflect.New(w.root).Interface()) {
		if _, last, ok := strings.CutLast(key, "."); ok && last == name {
			return key
		}
	}
	return ""
}

func joinKeyPath(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// quote truncates and quotes user input for an error message.
func quote(s string) string { return strconv.Quote(s[:min(len(s), 80)]) }

func kindMatchesType(t reflect.Type, k unstable.Kind) bool {
	switch {
	case isTOMLString(t):
		return k == unstable.String
	case t.Kind() == reflect.Bool:
		return k == unstable.Bool
	case t.Kind() == reflect.Float64:
		return k == unstable.Float || k == unstable.Integer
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
	case isTOMLString(t) && t.Kind() == reflect.String:
		return "text in double quotes"
	case isTOMLString(t):
		return "a value with its unit, in double quotes"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.Float64:
		return "a number"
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
