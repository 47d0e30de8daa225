package bundle

import "testing"

func TestStoredManifestMayHaveReadsCookieForOneStore(t *testing.T) {
	for _, text := range []string{"state.a.reads = 'local'", "blob.a.reads = 'local'", "[sql.a]", "reads = 'local'\n[state.a]"} {
		m, err := ParseManifest(ManifestName, []byte("name = 'f'\nsource = 'a.js'\nreads_cookie = true\n"+text))
		if err == nil {
			err = CheckStoredManifest(m)
		}
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
	}
}
