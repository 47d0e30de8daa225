package bundle

import (
	"encoding/json"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func TestOnlyAnOmittedTimeoutIsPatient(t *testing.T) {
	const table = "[environments.test]\n"
	for _, tt := range []struct {
		text                    string
		production, environment bool
	}{
		{table, true, true},
		{"limits.timeout = '30s'\n" + table + "limits.fuel = 5", false, false},
		{"limits.timeout = '0'\n" + table, false, false},
		{table + "limits.timeout = '30s'", true, false},
		{"limits.timeout = '5s'\n" + table + "limits.timeout = '30s'", false, false},
	} {
		top, doc, err := DecodeManifest("f.toml", []byte("name = 'a'\nwasm = 'a.wasm'\n"+tt.text))
		if err != nil {
			t.Fatal(err)
		}
		environment, err := SelectEnvironment(top, doc, perigee.Environment{Of: "a", Name: "test"})
		if err != nil {
			t.Fatal(err)
		}
		for m, want := range map[*perigee.Manifest]bool{top: tt.production, environment: tt.environment} {
			var recorded perigee.Manifest
			text, _ := json.Marshal(m)
			if err := json.Unmarshal(text, &recorded); err != nil || manifest.IsPatient(&recorded) != want {
				t.Errorf("%q: %s is patient: %t, %v", tt.text, text, !want, err)
			}
		}
	}
}
