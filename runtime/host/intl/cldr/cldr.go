// Package cldr provides the subset of the Unicode Common Locale Data Repository (CLDR) that package intl uses.
//
// The data is embedded as data.zip, which `go generate` rebuilds from pinned CLDR releases. The archive has one table
// per locale and a table named "supplemental" for data that belongs to no locale. A table consists of sorted lines of
// the form "key<TAB>value". The table of a regional locale names another table in the key "parent" and holds only the
// differences from it; an empty value hides an inherited key.
//
// A table is decompressed on first use and then stays in memory. The package is safe for concurrent use.
package cldr

//go:generate go run ./generate

import (
	"archive/zip"
	_ "embed"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
)

//go:embed data.zip
var embeddedArchive string

// License is the licence of the CLDR data.
//
//go:embed LICENSE
var License string

// Table is an immutable set of keys and values. Keys are paths, such as "gregory/months/format/wide/1".
type Table struct {
	lines  []string
	parent string
}

var tableLoaders = sync.OnceValue(func() map[string]func() *Table {
	files, err := zip.NewReader(strings.NewReader(embeddedArchive), int64(len(embeddedArchive)))
	if err != nil {
		panic(fmt.Errorf("open embedded CLDR data: %w", err))
	}
	byName := map[string]func() *Table{}
	for _, f := range files.File {
		byName[f.Name] = sync.OnceValue(func() *Table {
			text, err := fs.ReadFile(files, f.Name)
			if err != nil {
				panic(fmt.Errorf("read embedded CLDR data: %w", err))
			}
			t := &Table{lines: strings.Split(string(text), "\n")}
			t.parent, _ = t.lookupWithoutParent("parent")
			return t
		})
	}
	return byName
})

// Supplemental returns the data that belongs to no locale, such as plural rules and time zone aliases.
func Supplemental() *Table { return tableLoaders()["supplemental"]() }

// Has reports whether there is data for exactly this language tag.
func Has(tag string) bool { return Supplemental().Get("locale", tag) != "" }

// Locale returns the data for a tag that Has accepts.
func Locale(tag string) *Table { return tableLoaders()[Supplemental().Get("locale", tag)]() }

// Get returns the value at a path, or "" if there is none.
func (t *Table) Get(path ...string) string {
	key := strings.Join(path, "/")
	if value, ok := t.lookupWithoutParent(key); ok || t.parent == "" {
		return value
	}
	return tableLoaders()[t.parent]().Get(key)
}

// Depth returns the number of parents through which the value at a path is inherited.
func (t *Table) Depth(path ...string) int {
	if _, ok := t.lookupWithoutParent(strings.Join(path, "/")); ok || t.parent == "" {
		return 0
	}
	return 1 + tableLoaders()[t.parent]().Depth(path...)
}

func (t *Table) lookupWithoutParent(key string) (string, bool) {
	key += "\t"
	if i, _ := slices.BinarySearch(t.lines, key); i < len(t.lines) && strings.HasPrefix(t.lines[i], key) {
		return t.lines[i][len(key):], true
	}
	return "", false
}

// Children returns the sorted names of the entries directly below a path.
func (t *Table) Children(path ...string) []string {
	var names []string
	if t.parent != "" {
		names = tableLoaders()[t.parent]().Children(path...)
	}
	prefix := strings.Join(path, "/") + "/"
	for i, _ := slices.BinarySearch(t.lines, prefix); i < len(t.lines) && strings.HasPrefix(t.lines[i], prefix); i++ {
		rest := t.lines[i][len(prefix):]
		names = append(names, rest[:strings.IndexAny(rest, "/\t")])
	}
	slices.Sort(names)
	return slices.Compact(names)
}
