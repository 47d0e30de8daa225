package tempdir

import (
	"errors"
	"syscall"
	"testing"
)

func TestChangingCopiedDirectoryLeavesOriginalUnchanged(t *testing.T) {
	original, file := &Dir{root: NewDir(), reserveMemory: func(int64) bool { return true }}, &Node{}
	_, err := original.Write(file, []byte("start"), 0)
	if err := errors.Join(err, original.Add("tmp/a", file)); err != nil {
		t.Fatal(err)
	}
	content := func(n *Node) string {
		b := make([]byte, n.Size())
		_, _ = Named(n, "").ReadAt(b, 0)
		return string(b)
	}
	for want, change := range map[string]func(*Dir, *Node) error{
		"smart": func(d *Dir, n *Node) error { _, err := d.Write(n, []byte("m"), 1); return err },
		"st":    func(d *Dir, n *Node) error { return d.Resize(n, 2) },
		"":      func(d *Dir, _ *Node) error { return d.Remove("tmp/a") },
	} {
		copies := Copies{}
		d := copies.Dir(original, original.reserveMemory)
		if err := change(d, copies.Node(file)); err != nil || content(copies.Node(file)) != want || content(file) != "start" || d.freeReservedChunks != 0 {
			t.Errorf("copy %q, original %q, %d spare chunks, %v; want the copy %q", content(copies.Node(file)), content(file), d.freeReservedChunks, err, want)
		}
	}
	if err := original.Add("tmp/a", NewDir()); err != syscall.EEXIST {
		t.Errorf("creating a directory in place of a file: %v", err)
	}
}
