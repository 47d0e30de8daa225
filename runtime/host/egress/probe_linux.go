package egress

import (
	"errors"
	"syscall"
)

// delayHandshakeACK makes the kernel hold back the last packet of the TCP handshake for 200 ms, or until there is data to
// send with it.
func delayHandshakeACK(c syscall.RawConn) error {
	var optionErr error
	err := c.Control(func(fd uintptr) {
		optionErr = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_QUICKACK, 0)
	})
	return errors.Join(err, optionErr)
}
