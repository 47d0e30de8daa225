package engine

import "testing"

// The map's second line has two segments: column 0 is app.ts:1:1, and column 8 is app.ts:2:5.
func TestSourceMapperTranslatesPositions(t *testing.T) {
	translate := SourceMapper(InMemoryFS(map[string][]byte{sourceMapFileName: []byte(`{"sources":["app.ts","perigee:runtime"],"mappings":";AAAA,QACI;ACDJ"}`)}))
	for line, want := range map[string]string{
		"at f source.js:2:1":    "at f app.ts:1:1",
		"at f source.js:2:12":   "at f app.ts:2:5",
		"at f source.js:1:1":    "at f source.js:1:1",
		"at f source.js:99:1":   "at f source.js:99:1",
		"at run source.js:3:1":  "", // not the author's code
		"source.js is a script": "source.js is a script",
		"good day":              "good day",
	} {
		if got := translate(line); got != want {
			t.Errorf("%q: %q, want %q", line, got, want)
		}
	}
	damaged := SourceMapper(InMemoryFS(map[string][]byte{sourceMapFileName: []byte(`{"sources":["a"],"mappings":"A!AA,gggggggggggg;ZZZZ"}`)}))
	if got := damaged("source.js:2:1"); got != "source.js:2:1" {
		t.Errorf("by a damaged map: %q", got)
	}
}

func TestSourceMapperDropsOnlyLinesThatAreOneFrameOfTheRuntime(t *testing.T) {
	translate := SourceMapper(InMemoryFS(map[string][]byte{sourceMapFileName: []byte(`{"sources":["app.ts","perigee:runtime"],"mappings":"AAAA;ACAA"}`)}))
	for _, c := range [][2]string{
		{"    at async run (source.js:2:1)\n", ""},
		{"    at source.js:2:1", ""},
		{"    at fulfilled source.js:6:24", ""},
		{"    at __async/< (source.js:6:24)", ""},
		{"    at step (source.js:1:1)", "    at step (app.ts:1:1)"},
		{"source.js:2:1 Error: no", "Error: no"},
		{`{"stack":"Error\n    at run (source.js:2:1)"}`, `{"stack":"Error\n    at run (perigee:runtime:1:1)"}`},
		{"order 17 failed at run (source.js:2:1)", "order 17 failed at run (perigee:runtime:1:1)"},
		{"    at run (source.js:2:1) order=17", "    at run (perigee:runtime:1:1) order=17"},
		{"at source.js:1:1 at source.js:2:1", "at app.ts:1:1 at perigee:runtime:1:1"},
		{"perigee:order-17 source.js:1:1", "perigee:order-17 app.ts:1:1"},
	} {
		if got := translate(c[0]); got != c[1] {
			t.Errorf("%q: got %q, want %q", c[0], got, c[1])
		}
	}
}
