//go:build linux || darwin

package flow

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxUnsentBytes is enough for the kernel to keep a fast link busy until the writer runs again.
const maxUnsentBytes = 128 << 10

// LimitUnsent limits the data that the kernel queues for a TCP connection beyond what is in flight. Without the limit, a
// slow receiver takes megabytes at full speed before a write blocks. Other kinds of connections are left unchanged.
func LimitUnsent(c net.Conn) {
	s, ok := c.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := s.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // the connection also works without the limit
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsentBytes)
		})
	}
}
