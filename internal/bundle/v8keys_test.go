package bundle

import (
	"strings"
	"testing"
)

func TestV8RefusesTheKeysThatItWouldIgnore(t *testing.T) {
	const js, v8 = "source = 'a.js'\n", "runtime = 'v8'\n"
	for text, want := range map[string]string{
		js + v8 + "isolation = 'single'\n[environments.a]\nisolation = 'single'": "",
		js + v8 + "limits.cpu = 0.5":                                         "",
		js + v8 + "[environments.a]\nruntime = 'wasm'\nisolation = 'shared'": "",

		js + "runtime = 'V8'":             "not a valid value",
		v8 + "source = 'a.py'":            "only JavaScript",
		v8 + "wasm = 'a.wasm'":            "only JavaScript",
		v8 + "container.image = 'node'":   "remove one of them",
		js + v8 + "limits.fuel = 1000000": "use limits.cpu",
		js + v8 + "limits.cpu = -1.0":     "out of range",
		js + v8 + "warm = '/'":            "no snapshot",
		js + v8 + "isolation = 'request'": "share one process",

		js + v8 + "isolation = 'shared'": "share one process",

		js + v8 + "[environments.a]\nisolation = 'request'":   "share one process",
		js + "isolation = 'request'\n[environments.a]\n" + v8: "share one process",
	} {
		m, err := ParseManifest(ManifestName, []byte("name = 'f'\n"+text))
		if want != "" {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, want %q", text, err, want)
			}
			continue
		}

		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		if err := CheckStoredManifest(m); err != nil {
			t.Errorf("%q: its record is refused: %v", text, err)
		}
	}
}
