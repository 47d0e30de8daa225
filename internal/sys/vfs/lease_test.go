package vfs_test

import (
	"errors"
	"testing"

	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/internal/sys/vfs/simdisk"
)

// Files that are already open stay readable.
func TestWritesFailButReadsWorkAfterWriteAccessIsRevoked(t *testing.T) {
	sim, over := simdisk.New(), errors.New("over")
	l := vfs.NewLease(sim)
	must(t, l.MkdirAll("/d"))
	must(t, vfs.Replace(l, "/d/a", []byte("x")))
	f, err := l.Append("/d/a")
	must(t, err)
	l.Revoke(over)
	for what, err := range map[string]error{
		"write": second(f.Write([]byte("y"))), "sync": f.Sync(), "truncate": f.Truncate(0),
		"create": second(l.Create("/d/b")), "append": second(l.Append("/d/a")), "rename": l.Rename("/d/a", "/d/b"), "remove": l.Remove("/d/a"), "mkdir": l.MkdirAll("/e"),
	} {
		if !errors.Is(err, over) {
			t.Errorf("%s after the end: %v", what, err)
		}
	}
	must(t, f.Close())
	if b, err := vfs.ReadFile(l, "/d/a", 10); err != nil || string(b) != "x" || len(sim.Files()) != 1 {
		t.Errorf("read %q, %v; files %q", b, err, sim.Files())
	}
}
