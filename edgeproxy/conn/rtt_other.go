//go:build !linux

package conn

import (
	"net"
	"time"
)

// tcpRTT returns 0, because the round-trip time is not available on this platform.
func tcpRTT(net.Conn) time.Duration { return 0 }
