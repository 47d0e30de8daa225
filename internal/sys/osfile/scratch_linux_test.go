package osfile

import "testing"

const inMemory = "/dev/shm"

func TestOnlyDirectoryInMemoryIsReplaced(t *testing.T) {
	writable := t.TempDir()
	for _, c := range []struct{ usual, other, want string }{
		{inMemory, writable, writable},
		{inMemory, writable + "/missing", inMemory},
		{"/proc", writable, "/proc"}, // no machine has a tmpfs there
	} {
		if got := preferDisk(c.usual, c.other); got != c.want {
			t.Errorf("of %s and %s: got %s, want %s", c.usual, c.other, got, c.want)
		}
	}
}

func TestTMPDIRIsUsedEvenInMemory(t *testing.T) {
	t.Setenv("TMPDIR", inMemory)
	if got := ScratchDir(); got != inMemory {
		t.Errorf("got %s", got)
	}
}
