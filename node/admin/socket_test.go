package admin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/test/member"
)

// TestAdminSocketIsOwnerOnlyAndReplacesStaleSocketFile checks the socket's permissions, and what happens if its path already exists.
func TestAdminSocketIsOwnerOnlyAndReplacesStaleSocketFile(t *testing.T) {
	t.Chdir(t.TempDir()) // socket paths must be short
	const path = "s"
	l, err := ListenSocket(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info.Mode(), err)
	}
	_, err = ListenSocket(path)
	member.WantErr(t, "a socket that answers", err, "another program is listening")
	l.SetUnlinkOnClose(false)
	l.Close()
	if l, err = ListenSocket(path); err != nil {
		t.Errorf("a socket of a dead process: %v", err)
	} else {
		l.Close()
	}
	if err := os.WriteFile(path, []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = ListenSocket(path)
	member.WantErr(t, "a file", err, "not a socket", "admin_socket")
	if b, err := os.ReadFile(path); err != nil || string(b) != "precious" {
		t.Errorf("the file is %q, %v", b, err)
	}
	_, err = ListenSocket("none/s")
	member.WantErr(t, "no directory", err, "admin socket")
	_, err = NewSocketClient("nobody").Status(t.Context())
	member.WantErr(t, "nobody listens", err, "nobody")
}

func TestLongSocketPathMovesToATemporaryDirectoryThatFits(t *testing.T) {
	t.Chdir("/")
	if got := SocketPath("short"); got != "short" {
		t.Errorf("short path: %s", got)
	}

	deep := strings.Repeat("/long", 20)
	long := deep + "/admin.sock"
	for tempDir, want := range map[string]string{"/var/tmp/": "/var/tmp", deep: "/tmp"} {
		t.Setenv("TMPDIR", tempDir)
		got := SocketPath(long)
		if len(got) > maxSocketPathBytes || filepath.Dir(got) != want {
			t.Errorf("with TMPDIR=%s: got %s, want a short path in %s", tempDir, got, want)
		}
		if got != SocketPath(long) || got == SocketPath(long+"x") {
			t.Errorf("%s does not identify its original path", got)
		}
	}
}
