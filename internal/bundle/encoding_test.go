package bundle

import (
	"testing"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

func TestManifestIsReadInEveryEncoding(t *testing.T) {
	for form, b := range textforms.Of("name = 'a'\nsource = 'a.js'\nwarm = '/items'\n[env]\nSIZE = 'größe 😀'\n") {
		m, err := ParseManifest("f.toml", b)
		if err != nil || m.Env["SIZE"] != "größe 😀" || len(m.WarmPaths()) != 1 {
			t.Errorf("%s: got %+v, %v", form, m, err)
		}
	}
}
