package conn

import (
	"context"
	"net"
	"testing"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee/internal/test/poll"
)

func TestCancelledQUICHandshakeStopsCountingTowardClientLimit(t *testing.T) {
	h := NewHandshakes()
	client := &quic.ClientInfo{RemoteAddr: &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}}
	for _, proven := range []bool{false, true} {
		client.AddrVerified = proven
		ctx, cancel := context.WithCancel(t.Context())
		most := maxUnvalidatedHandshakesPerClient
		if proven {
			most = maxValidatedHandshakesPerClient
		}
		for range most {
			if _, err := h.Begin(ctx, client); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := h.Begin(ctx, client); err == nil {
			t.Errorf("one too many is taken, proven %v", proven)
		}
		cancel()
		poll.Until(t, "none is under way", func() bool { return h.Unproven.Empty() && h.Proven.Empty() })
	}
}
