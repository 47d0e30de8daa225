package osnet

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSocketStaysAtItsPathWhateverTheLength(t *testing.T) {
	t.Chdir(t.TempDir())
	for length := 95; length < 115; length++ { // includes the limits of macOS and Linux
		dir := strings.Repeat("d", length)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, "s")
		if _, err := DialUnix(path); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), path) {
			t.Errorf("got %v, want an error that names the missing socket %s", err, path)
		}

		l, err := ListenUnix(path)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := DialUnix(path)
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		l.Close()

		if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
			t.Errorf("%s is not a socket: %v", path, err)
		}
		if _, err := os.Readlink(filepath.Dir(l.Addr().String())); err == nil {
			t.Errorf("the link in %s was left behind", l.Addr())
		}
	}
}

func TestLongFileNameIsRefusedWithAdvice(t *testing.T) {
	_, err := ListenUnix(filepath.Join(t.TempDir(), strings.Repeat("s", 110)))
	if err == nil || !strings.Contains(err.Error(), "choose a shorter one") {
		t.Errorf("got %v", err)
	}
}
