//go:build !wasip1

package guest

import (
	"context"
	"net"
)

// Dial opens a TCP connection. In a function, the manifest must list the address under outbound as "tcp://host:port".
// In a native build, Dial uses a net.Dialer.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, address)
}
