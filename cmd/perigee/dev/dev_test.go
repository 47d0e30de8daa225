package dev

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestParseAddressAcceptsIPOrLocalhostWithOptionalPort(t *testing.T) {
	for flag, want := range map[string]string{
		"": "127.0.0.1 ", "LocalHost:3000": "127.0.0.1 3000", ":3000": "0.0.0.0 3000", "192.0.2.1": "192.0.2.1 ",
		"::1": "::1 ", "[::]": ":: ", "[::1]:0": "::1 0", "3000": "", "example.com:80": "", ":http": "", ":65536": "", "127.0.0.1:": "",
	} {
		a, err := ParseAddress(flag)
		if got := a.ip.String() + " " + a.httpPort; (err != nil) != (want == "") || (err == nil && got != want) {
			t.Errorf("ParseAddress(%q) = %q, %v, want %q", flag, got, err, want)
		}
	}
}

// TestWatcherIgnoresBuildFiles covers the files of Go and Cargo that would cause a second build after each save.
func TestWatcherIgnoresBuildFiles(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "target/CACHEDIR.TAG"), "")
	write(t, filepath.Join(dir, "src/main.rs"), "")
	w := startWatcher(dir, io.Discard)
	defer w.close()
	if w.notifier == nil {
		t.Skip("this system only polls")
	}
	if got := slices.Sorted(slices.Values(w.notifier.WatchList())); !slices.Equal(got, []string{dir, filepath.Join(dir, "src")}) {
		t.Errorf("watching %v", got)
	}
	if !ignoredByWatcher("shop/shop.wasm-go-tmp-umask") || ignoredByWatcher("shop/main.go") {
		t.Error("the watcher must ignore the temporary file of go build, but not the source")
	}
}

func TestUnchangedFileDoesNotTriggerBuild(t *testing.T) {
	t.Chdir(t.TempDir())
	seen := fileDigests{}
	look := func(want string, files ...string) {
		t.Helper()
		changed := map[string]bool{}
		for _, f := range files {
			changed[f] = true
		}
		if got := strings.Join(seen.changedFiles(changed), " "); got != want {
			t.Errorf("%v: news %q, want %q", files, got, want)
		}
	}
	write(t, "a", "1")
	look("a", "a")
	look("", "a")
	write(t, "a", "2")
	write(t, "b", "1")
	look("a b", "a", "b")
	write(t, "b", "1")
	look("", "a", "b")
	if err := os.Remove("a"); err != nil {
		t.Fatal(err)
	}
	look("a", "a")
	look("c d e …", "c", "d", "e", "f", "g")
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// TestMain lets a private runtime start the test binary as its compiler process.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "admit" {
		os.Exit(runtime.AdmitMain(os.Stdin, os.Stdout, os.Stderr, enginetest.CompilerArgs()))
	}
	goleak.VerifyTestMain(m)
}
