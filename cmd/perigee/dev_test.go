package main

import (
	"testing"
)

// TestOnlyDirectoryWithManifestCountsAsProject covers the choice between one node and three in `perigee dev`.
func TestOnlyDirectoryWithManifestCountsAsProject(t *testing.T) {
	for path, want := range map[string]bool{"../../examples/hello": true, "../../examples/flask/app.py": false, t.TempDir(): false} {
		if got := hasManifest(path); got != want {
			t.Errorf("hasManifest(%q) = %v, want %v", path, got, want)
		}
	}
}
