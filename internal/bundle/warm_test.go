package bundle

import (
	"slices"
	"strings"
	"testing"
)

func TestManifestWarmKeyAcceptsOnePathOrList(t *testing.T) {
	for _, tt := range []struct {
		value string
		want  []string
		err   string
	}{
		{value: `"/"`, want: []string{"/"}},
		{value: `["/"]`, want: []string{"/"}},
		{value: `[]`},
		{value: `["/", "/items"]`, want: []string{"/", "/items"}},
		{value: `["/", "items"]`, err: "f.toml:3:1: warm[1]"},
		{value: `[""]`, err: "the path is empty"},
		{value: `["/", "/"]`, err: "listed twice"},
		{value: `["/", 1]`, err: "want text in double quotes"},
		{value: "[" + strings.Repeat(`"/",`, MaxWarmPaths+1) + "]", err: "use at most 16"},
	} {
		m, err := ParseManifest("f.toml", []byte("\ufeffname = 'a'\r\nsource = 'a.js'\r\nwarm = "+tt.value+"\r\n[placement.warm]\r\nfra = 1\r\n"))
		if tt.err != "" || err != nil {
			if err == nil || tt.err == "" || !strings.Contains(err.Error(), tt.err) {
				t.Errorf("warm = %s: got error %v, want %q", tt.value, err, tt.err)
			}
			continue
		}
		if got := m.WarmPaths(); !slices.Equal(got, tt.want) || m.Placement.Warm["fra"] != 1 {
			t.Errorf("warm = %s: got %q and placement %v, want %q", tt.value, got, m.Placement.Warm, tt.want)
		}
	}
}

func TestWarmForModuleNeedsSnapshot(t *testing.T) {
	const manifest = "name = 'a'\nwarm = '/'\n"
	if _, err := ParseManifest("f.toml", []byte(manifest+"wasm = 'a.wasm'")); err != nil {
		t.Fatal(err)
	}

	for _, keys := range []string{"files = 'public'", "wasm = 'a.wasm'\nisolation = 'fresh'"} {
		if _, err := ParseManifest("f.toml", []byte(manifest+keys)); err == nil || !strings.Contains(err.Error(), "snapshot") {
			t.Errorf("%s: got %v, want an error about the snapshot", keys, err)
		}
	}
}
