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
