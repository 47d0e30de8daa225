package main

import (
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee/cmd/perigee/dev"
)

// TestOnlyDirectoryWithManifestCountsAsProject covers the choice between one node and three in `perigee dev`.
func TestOnlyDirectoryWithManifestCountsAsProject(t *testing.T) {
	for path, want := range map[string]bool{"../../examples/hello": true, "../../examples/flask/app.py": false, t.TempDir(): false} {
		if got := hasManifest(path); got != want {
			t.Errorf("hasManifest(%q) = %v, want %v", path, got, want)
		}
	}
}

func TestDevTakesOnlyUnusedOrAbandonedContexts(t *testing.T) {
	home := t.TempDir()
	t.Setenv(homeEnvVar, home)
	write(t, filepath.Join(home, "contexts", "dev", contextKeyFile), "of a login")
	write(t, filepath.Join(home, "contexts", "dev-2", dev.CAFile), "of a killed session")

	for _, want := range []string{"dev-2", "dev-3", "dev-4"} {
		c, err := claimDevContext()
		if err != nil || c.name != want {
			t.Fatalf("got %+v, %v, want %s", c, err, want)
		}
		t.Cleanup(c.release)
	}
}
