package strict

import (
	"encoding"
	"reflect"
	"strings"
)

var textUnmarshaler = reflect.TypeFor[encoding.TextUnmarshaler]()

// Keys lists the TOML key paths of v's struct type in field order. Tables precede their keys, and arrays of tables have
// the suffix "[]", as in "route[]" and "route[].host".
func Keys(v any) []string {
	t := reflect.TypeOf(v)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return appendKeys(nil, "", t)
}

func appendKeys(keys []string, prefix string, t reflect.Type) []string {
	for i := range t.NumField() {
		f := t.Field(i)
		if tomlName(f) == ignoredFieldTag {
			continue
		}
		key := prefix + tomlName(f)
		elem := required(f.Type)
		if elem.Kind() == reflect.Slice {
			elem = elem.Elem()
			if isTable(elem) {
				key += "[]"
			}
		}
		keys = append(keys, key)
		if isTable(elem) {
			keys = appendKeys(keys, key+".", elem)
		}
	}
	return keys
}

// ignoredFieldTag is the struct tag of a field that is excluded from TOML.
const ignoredFieldTag = "-"

// tomlName returns the name of a field in TOML.
func tomlName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("toml"), ",")
	return name
}

// tableKeys lists the keys directly in a table of type t.
func tableKeys(t reflect.Type) []string {
	var list []string
	for i := range t.NumField() {
		if name := tomlName(t.Field(i)); name != ignoredFieldTag {
			list = append(list, name)
		}
	}
	return list
}

// fieldType returns the type of a key in a table of type t; nil if it has no such key.
func fieldType(t reflect.Type, name string) reflect.Type {
	switch {
	case t.Kind() == reflect.Map:
		return required(t.Elem())
	case !isTable(t), name == ignoredFieldTag:
		return nil
	}
	for i := range t.NumField() {
		if tomlName(t.Field(i)) == name {
			return required(t.Field(i).Type)
		}
	}
	return nil
}

// required returns the type of an optional value or table, which is a pointer, and any other type unchanged.
func required(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func isTable(t reflect.Type) bool { return t.Kind() == reflect.Struct && !isTOMLString(t) }

// isTOMLString reports whether values of type t are represented as TOML strings.
func isTOMLString(t reflect.Type) bool {
	return t.Kind() == reflect.String || reflect.PointerTo(t).Implements(textUnmarshaler)
}
