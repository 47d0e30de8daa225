package source

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	esbuild "github.com/evanw/esbuild/pkg/api"

	"github.com/perigee-edge/perigee/runtime/lang"
)

// The engine has no tables of Unicode properties, so it rejects \p{L} in a regular expression. esbuild turns literals
// with the flag u or v into calls of RegExp, and js/web/regexp.ts replaces each property with its characters. A program
// only contains the tables of the properties that it names.

// unicodeProperty is a line of lang.UnicodeProperties.
type unicodeProperty struct {
	runLengths string // the lengths of alternating runs of code points without and with the property
	sequences  string // its members of several characters, as alternatives of a pattern
}

var unicodePropertiesByName = sync.OnceValue(func() map[string]unicodeProperty {
	r, _ := gzip.NewReader(bytes.NewReader(lang.UnicodeProperties)) // the table is embedded
	text, _ := io.ReadAll(r)
	properties := map[string]unicodeProperty{}
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		for name := range strings.FieldsSeq(fields[0]) {
			properties[name] = unicodeProperty{runLengths: fields[1], sequences: fields[2]}
		}
	}
	return properties
})

// characterClass returns the contents of a character class that matches the property or its complement.
func (p unicodeProperty) characterClass(negated bool) string {
	var bounds []int
	point := 0
	for run := range strings.FieldsSeq(p.runLengths) {
		length, _ := strconv.Atoi(run)
		point += length
		bounds = append(bounds, point)
	}
	if negated {
		bounds = slices.Concat([]int{0}, bounds, []int{unicode.MaxRune + 1})
	}
	var b strings.Builder
	for span := range slices.Chunk(bounds, 2) {
		if span[0] < span[1] {
			fmt.Fprintf(&b, `\u{%x}-\u{%x}`, span[0], span[1]-1)
		}
	}
	if p.sequences != "" {
		fmt.Fprintf(&b, `\q{%s}`, p.sequences)
	}
	return b.String()
}

var propertyEscapePattern = regexp.MustCompile(`\\([pP])\{([\w=]+)\}`)

// unicodePropertyPrelude returns the code that has to precede a script. Every script needs it, even one without
// properties, because it also corrects negated classes under the flags i and u, which a program may compute.
func unicodePropertyPrelude(script []byte) string {
	classes := map[string]string{}
	for _, m := range propertyEscapePattern.FindAllSubmatch(script, -1) {
		escape, negated := string(m[0]), string(m[1]) == "P"
		if p, ok := unicodePropertiesByName()[string(m[2])]; ok && classes[escape] == "" && (!negated || p.sequences == "") {
			classes[escape] = p.characterClass(negated)
		}
	}
	table, _ := json.Marshal(classes) // strings always encode
	module, _ := lang.JavaScript.ReadFile("js/web/regexp.ts")
	return string(esbuild.Transform(string(module), esbuild.TransformOptions{
		Loader:           esbuild.LoaderTS,
		Format:           esbuild.FormatIIFE,
		MinifyWhitespace: true,
		Define:           map[string]string{"UNICODE_CLASSES": string(table)},
	}).Code)
}
