package bundle

import "testing"

func TestStoredManifestMayHaveReadsCookieForOneStore(t *testing.T) {
	for text, needsUpgrade := range map[string]bool{
		"state.a.reads = 'local'":    true,
		"blob.a.reads = 'local'":     true,
		"[sql.a]":                    true,
		"reads = 'local'\n[state.a]": false,
	} {
		m, err := ParseManifest(ManifestName, []byte("name = 'f'\nsource = 'a.js'\nreads_cookie = true\n"+text))
		if err == nil {
			err = CheckStoredManifest(m)
		}
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}

		if key := UnsupportedManifestKey(m, 10); (key != "") != needsUpgrade {
			t.Errorf("%q: release 0.7 lacks %q", text, key)
		}
	}
}
