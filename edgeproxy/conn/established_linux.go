package conn

import (
	"net"

	"golang.org/x/sys/unix"
)

// Established reports whether the client has neither closed nor reset its TCP connection, even if data that it sent before is
// still unread.
func (s *Session) Established() (established, known bool) {
	if s == nil || s.Conn == nil {
		return false, false
	}
	tcp, ok := unwrapConn(s.Conn.Conn).(*net.TCPConn)
	if !ok {
		return false, false
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return false, false
	}
	err = raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			established, known = info.State == unix.BPF_TCP_ESTABLISHED, true
		}
	})
	return established, known || err != nil // Control fails for a connection that is closed
}
