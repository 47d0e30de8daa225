package egress

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// unacknowledgedFor reports whether the kernel is retransmitting to a peer that has acknowledged nothing for about d.
func unacknowledgedFor(conn net.Conn, d time.Duration) (silent bool) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	const clockTick = 10 * time.Millisecond // the kernel's coarsest resolution
	// Control fails only if the connection is closed.
	_ = raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		silent = err == nil && info.Retransmits > 0 && time.Duration(info.Last_ack_recv)*time.Millisecond >= d-clockTick
	})
	return silent
}
