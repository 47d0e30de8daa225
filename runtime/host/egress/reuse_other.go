//go:build !linux

package egress

import (
	"net"
	"time"
)

// unacknowledgedFor reports false. On this system, only keep-alives detect a dropped connection.
func unacknowledgedFor(net.Conn, time.Duration) bool { return false }
