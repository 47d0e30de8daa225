package conn

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// tcpRTT returns the kernel's smoothed round-trip time for a TCP connection, or 0 if it is unknown.
func tcpRTT(c net.Conn) time.Duration {
	t, ok := c.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := t.SyscallConn()
	if err != nil {
		return 0
	}
	var us uint32
	_ = raw.Control(func(fd uintptr) { // fails for a connection that is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			us = info.Rtt
		}
	})
	return time.Duration(us) * time.Microsecond
}
