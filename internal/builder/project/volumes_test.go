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

func TestContainerDeployNamesVolumes(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	dir, base := t.TempDir(), imagetest.Layout(t, imagetest.FromFiles(t, map[string]string{"server": "code"}, "/server"))
	err := os.CopyFS(dir, fstest.MapFS{
		"fly.toml":          {Data: []byte("[[mounts]]\ndestination = '/data'\n[[mounts]]\ndestination = '/cache'")},
		"config/deploy.yml": {Data: []byte("volumes: ['shop:/rails/storage', '/etc/ssl:/ssl:ro']")},
	})
	if err != nil {
		t.Fatal(err)
	}
	m, err := bundle.ParseManifest("f.toml", fmt.Appendf(nil, "name = 'a'\ncontainer = { image = %q, scratch = ['/cache'] }", base))
	if err != nil {
		t.Fatal(err)
	}
	archive, err := (&Project{Dir: dir, Manifest: m}).packContainer(t.Context(), nil)
	if err != nil || len(archive.Notes) != 2 {
		t.Fatalf("got %v, %v", archive, err)
	}
	for i, want := range []string{`"/data"`, `"/rails/storage"`} {
		if !strings.Contains(archive.Notes[i], want) {
			t.Errorf("%q lacks %s", archive.Notes[i], want)
		}
	}
}
