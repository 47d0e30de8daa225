package need

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// Loopback skips the test unless the machine has these loopback addresses. Linux has all of 127.0.0.0/8, but macOS has
// only 127.0.0.1.
func Loopback(t testing.TB, ips ...string) {
	t.Helper()
	for _, ip := range ips {
		if !HasLoopback(ip) {
			t.Skipf("needs the loopback address %s: on macOS, run `sudo ifconfig lo0 alias %[1]s`", ip)
		}
	}
}

// HasLoopback reports whether the machine has all these loopback addresses. An unrelated error, such as a shortage of
// ports, does not count, so that it cannot cause a skip.
func HasLoopback(ips ...string) bool {
	for _, ip := range ips {
		socket, err := net.ListenPacket("udp", net.JoinHostPort(ip, "0"))
		if errors.Is(err, syscall.EADDRNOTAVAIL) {
			return false
		}
		if err == nil {
			socket.Close()
		}
	}
	return true
}
