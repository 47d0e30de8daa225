package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/perigee-edge/perigee/internal/digest"
)

// ListenSocket makes the admin socket, for this user only. A socket that nobody answers is left
// over from a crash and replaced; any other file is left alone.
func ListenSocket(path string) (*Socket, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, fmt.Errorf("admin socket: %w", err)
	case info.Mode().Type() != fs.ModeSocket:
		return nil, errNoSocket(path)
	default:
		if c, err := net.DialTimeout("unix", path, time.Second); err == nil {
			c.Close()
			return nil, fmt.Errorf("admin socket %s: another program is listening on it: stop it, or set another "+
				"admin_socket in node.toml", path)
		}
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("admin socket: %w", err)
		}
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		l.Close()
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	return NewSocket(l), nil
}

// Socket is the admin socket: a listener that can be given up for another process, while what came by it goes on.
type Socket struct {
	*net.UnixListener
	given, closed atomic.Bool // closed: the next process makes a socket of its own
	once          sync.Once
	over          chan struct{} // closed by Close
}

// NewSocket returns the socket of a listener.
func NewSocket(l *net.UnixListener) *Socket {
	return &Socket{UnixListener: l, over: make(chan struct{})}
}

// GiveUp takes nobody more. With heir another process has the listener, too: who comes waits for that one. Without one
// the next process makes a file of its own.
func (l *Socket) GiveUp(heir bool) {
	l.given.Store(true)
	if heir {
		l.SetUnlinkOnClose(false)
		_ = l.SetDeadline(time.Now()) // ends Accept
		return
	}
	l.closed.Store(true)
	l.UnixListener.Close()
}

// Accept implements net.Listener. Once the listener was given up, it waits for Close.
func (l *Socket) Accept() (net.Conn, error) {
	c, err := l.UnixListener.Accept()
	if err != nil && l.given.Load() {
		<-l.over
	}
	return c, err
}

// Close implements net.Listener.
func (l *Socket) Close() error {
	l.once.Do(func() { close(l.over) })
	return l.UnixListener.Close()
}

// Closed reports whether it was given up without an heir.
func (l *Socket) Closed() bool { return l.closed.Load() }

// CheckSocket returns an error if a file that is no socket has the place of the admin socket.
func CheckSocket(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() != fs.ModeSocket {
		return errNoSocket(path)
	}
	return nil
}

func errNoSocket(path string) error {
	return fmt.Errorf("admin socket %s: the file exists and is not a socket: remove it, or set another admin_socket "+
		"in node.toml", path)
}

// socketPathLimit is the longest path of a unix socket that all systems take.
const socketPathLimit = 100

// SocketPath returns path, or, where it is too long for a unix socket, a short one in the system's
// directory for temporary files that follows from it.
func SocketPath(path string) string {
	abs, err := filepath.Abs(path)
	if err != nil || len(abs) <= socketPathLimit {
		return path
	}
	name := digest.Sum([]byte(abs))
	return filepath.Join(os.TempDir(), "perigee-"+hex.EncodeToString(name[:6])+".sock")
}

// dialSocket connects to an admin socket. In a directory where everybody may write, somebody else
// could wait for what this user has to say.
func dialSocket(ctx context.Context, path string) (net.Conn, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() != 0 && int(st.Uid) != os.Geteuid() {
		return nil, fmt.Errorf("admin socket %s belongs to user %d: run this as that user or as root", path, st.Uid)
	}
	var d net.Dialer
	return d.DialContext(ctx, "unix", path)
}
