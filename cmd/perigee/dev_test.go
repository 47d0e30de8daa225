package main

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee/internal/builder/project"
)

// TestHasManifestDetectsProjectDirectory covers the choice between one node and three in `perigee dev`.
func TestHasManifestDetectsProjectDirectory(t *testing.T) {
	for path, want := range map[string]bool{"../../examples/hello": true, "../../examples/flask/app.py": false, t.TempDir(): false} {
		if got := hasManifest(path); got != want {
			t.Errorf("hasManifest(%q) = %v, want %v", path, got, want)
		}
	}
}

func TestParseDevAddress(t *testing.T) {
	for flag, want := range map[string]string{
		"": "127.0.0.1 ", "LocalHost:3000": "127.0.0.1 3000", ":3000": "0.0.0.0 3000", "192.0.2.1": "192.0.2.1 ",
		"::1": "::1 ", "[::]": ":: ", "[::1]:0": "::1 0", "3000": "", "example.com:80": "", ":http": "", ":65536": "", "127.0.0.1:": "",
	} {
		a, err := parseDevAddress(flag)
		if got := a.ip.String() + " " + a.httpPort; (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("parseDevAddress(%q) = %q, %v, want %q", flag, got, err, want)
		}
	}
}

// TestWatcherIgnoresBuildFiles covers the files of Go and Cargo that would cause a second build after each save.
func TestWatcherIgnoresBuildFiles(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "target/CACHEDIR.TAG"), "")
	write(t, filepath.Join(dir, "src/main.rs"), "")
	d := devSession{project: &project.Project{Dir: dir}}
	w, err := d.watchProject()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if got := slices.Sorted(slices.Values(w.WatchList())); !slices.Equal(got, []string{dir, filepath.Join(dir, "src")}) {
		t.Errorf("watching %v", got)
	}
	if !ignoredByWatcher("shop/shop.wasm-go-tmp-umask") || ignoredByWatcher("shop/main.go") {
		t.Error("the watcher must ignore the temporary file of go build, but not the source")
	}
}
