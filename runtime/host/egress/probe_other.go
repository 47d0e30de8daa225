//go:build !linux

package egress

import "syscall"

// delayHandshakeACK does nothing, because only Linux can hold back the last packet of the TCP handshake.
func delayHandshakeACK(syscall.RawConn) error { return nil }
