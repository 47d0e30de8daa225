package project

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

func TestContainerDeployNamesVolumesAndLocalClients(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	dir, base := t.TempDir(), imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": "code"}, "/server"))
	err := os.CopyFS(dir, fstest.MapFS{
		"fly.toml":          {Data: []byte("[[mounts]]\ndestination = '/data'\n[[mounts]]\ndestination = '/cache'")},
		"config/deploy.yml": {Data: []byte("volumes: ['shop:/rails/storage', '/etc/ssl:/ssl:ro']")},
	})
	if err != nil {
		t.Fatal(err)
	}
	for release, count := range map[string]int{"0.5": 3, "0.6": 2} {
		m, err := bundle.ParseManifest("f.toml", fmt.Appendf(nil, "name = 'a'\ncompatibility = %q\ncontainer = { image = %q, scratch = ['/cache'] }", release, base))
		if err != nil {
			t.Fatal(err)
		}
		archive, err := (&Project{Dir: dir, Manifest: m}).packContainer(t.Context(), nil)
		if err != nil || len(archive.Notes) != count {
			t.Fatalf("%s: got %v, %v", release, archive, err)
		}
		for i, want := range []string{`"/data"`, `"/rails/storage"`, "127.0.0.1"}[:count] {
			if !strings.Contains(archive.Notes[i], want) {
				t.Errorf("%s: %q lacks %s", release, archive.Notes[i], want)
			}
		}
	}
}
