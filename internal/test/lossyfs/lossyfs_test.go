//go:build linux

package lossyfs_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/lossyfs"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sync(t *testing.T, path string) {
	f, err := os.Open(path)
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())
}

// Synced data must survive every power cut. Each unsynced change must survive in some runs and be lost in others.
func TestPowerCutKeepsSyncedDataAndMayDropRest(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(40) {
		dir, disk := t.TempDir(), lossyfs.New()
		mount := func() func() error {
			unmount, err := disk.Mount(dir)
			if err != nil {
				t.Skip("needs kernel support: FUSE (/dev/fuse, and root or fusermount3):", err)
			}
			return unmount
		}
		unmount := mount()
		must(t, os.Mkdir(dir+"/d", 0o700))
		sync(t, dir)
		must(t, os.WriteFile(dir+"/d/kept", []byte("abc"), 0o600))
		must(t, os.WriteFile(dir+"/d/old", []byte("old"), 0o600))
		for _, path := range []string{"/d/kept", "/d/old", "/d"} {
			sync(t, dir+path)
		}
		f, err := os.OpenFile(dir+"/d/kept", os.O_RDWR, 0)
		must(t, err)
		_, err = f.WriteAt([]byte(strings.Repeat("x", 1024)), 512)
		must(t, err)
		g, err := os.OpenFile(dir+"/d/new", os.O_RDWR|os.O_CREATE|os.O_SYNC, 0o600)
		must(t, err)
		_, err = g.WriteString("new")
		must(t, err)
		must(t, os.Rename(dir+"/d/new", dir+"/d/old"))
		disk.Cut(func() {})
		if _, err := f.WriteString("z"); err == nil {
			t.Error("a write without power")
		}
		f.Close()
		g.Close()
		must(t, unmount())

		disk = disk.Crash(rand.New(rand.NewPCG(seed, 0)))
		unmount = mount()
		list, err := os.ReadDir(dir + "/d")
		must(t, err)
		for _, e := range list {
			b, err := os.ReadFile(filepath.Join(dir, "d", e.Name()))
			must(t, err)
			if e.Name() == "kept" {
				if string(b[:3]) != "abc" {
					t.Errorf("seed %d: what was synced is %q", seed, b[:3])
				}
				b = fmt.Append(nil, len(b), strings.Count(string(b), "x"))
			}
			seen[e.Name()+" "+string(b)]++
		}
		must(t, os.RemoveAll(dir+"/d"))
		must(t, unmount())
	}
	for _, want := range []string{"kept 3 0", "kept 1536 1024", "kept 1536 512", "old old", "old new", "new new"} {
		if seen[want] == 0 {
			t.Errorf("never %q, but %v", want, seen)
		}
	}
	if seen["new "] > 0 || seen["old "] > 0 {
		t.Errorf("a write to a file with O_SYNC was lost: %v", seen)
	}
}

// TestRenameBetweenDirectoriesIsAtomic checks that a file is in exactly one directory after a cut, and in the new one
// after a sync.
func TestRenameBetweenDirectoriesIsAtomic(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(30) {
		dir, disk, synced := t.TempDir(), lossyfs.New(), seed%3 == 0
		unmount, err := disk.Mount(dir)
		if err != nil {
			t.Skip("needs kernel support: FUSE (/dev/fuse, and root or fusermount3):", err)
		}
		must(t, os.Mkdir(dir+"/old", 0o700))
		must(t, os.Mkdir(dir+"/new", 0o700))
		must(t, os.WriteFile(dir+"/old/file", nil, 0o600))
		sync(t, dir)
		sync(t, dir+"/old")
		must(t, os.Rename(dir+"/old/file", dir+"/new/file"))
		if synced {
			sync(t, dir+"/new")
		}
		must(t, unmount())

		unmount, err = disk.Crash(rand.New(rand.NewPCG(seed, 0))).Mount(dir)
		must(t, err)
		found, _ := filepath.Glob(dir + "/*/file") // the pattern is valid
		must(t, unmount())
		if len(found) != 1 || (synced && found[0] != dir+"/new/file") {
			t.Fatalf("seed %d, synced %t: found %q", seed, synced, found)
		}
		if !synced {
			seen[strings.TrimPrefix(found[0], dir)] = true
		}
	}
	if len(seen) != 2 {
		t.Errorf("unsynced renames ended only as %v", seen)
	}
}
