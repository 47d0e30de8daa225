package osnet

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
)

// This file opens Unix sockets in directories of any depth.
//
// The address of a socket holds only about 100 bytes. A longer path is reached through a temporary link to its
// directory, so the socket stays where it is, and that directory's permissions still protect it.

// ShortTempDir is a temporary directory whose path is short. TMPDIR has about 50 bytes on macOS.
const ShortTempDir = "/tmp"

// FitsUnixAddress reports whether this system accepts path as the address of a socket.
func FitsUnixAddress(path string) bool { return len(path) < len(syscall.RawSockaddrUnix{}.Path) }

// ListenUnix creates a socket at path, and returns a *net.UnixListener. Closing it does not remove the file.
func ListenUnix(path string) (net.Listener, error) {
	l, err := withShortPath(path, net.Listen)
	if err != nil {
		return nil, err
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	return l, nil
}

// DialUnix connects to the socket at path, and returns a *net.UnixConn. It does not wait for a busy listener.
func DialUnix(path string) (net.Conn, error) { return withShortPath(path, net.Dial) }

func withShortPath[T any](path string, open func(network, address string) (T, error)) (socket T, err error) {
	if FitsUnixAddress(path) {
		return open("unix", path)
	}

	dir, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return socket, err
	}
	link := filepath.Join(ShortTempDir, "perigee-"+rand.Text())
	if err := os.Symlink(dir, link); err != nil {
		return socket, fmt.Errorf("the socket path %s is too long: choose a shorter one, or make %s writable: %w", path, ShortTempDir, err)
	}
	defer os.Remove(link)

	short := filepath.Join(link, filepath.Base(path))
	if !FitsUnixAddress(short) {
		return socket, fmt.Errorf("the file name of the socket %s is too long: choose a shorter one", path)
	}
	socket, err = open("unix", short)
	if failure, ok := err.(*net.OpError); ok {
		failure.Addr = &net.UnixAddr{Net: "unix", Name: path} // the link means nothing to the user
	}
	return socket, err
}
