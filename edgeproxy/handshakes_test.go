package edgeproxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
)

// watchedPackets is a socket that reports incoming packets.
type watchedPackets struct {
	net.PacketConn
	came chan byte // the first byte of the first packet
}

func (w watchedPackets) ReadFrom(p []byte) (int, net.Addr, error) {
	n, from, err := w.PacketConn.ReadFrom(p)
	if n > 0 {
		select {
		case w.came <- p[0]:
		default:
		}
	}
	return n, from, err
}

// isRetry reports whether the first byte of a QUIC version 1 packet denotes a Retry (RFC 9000, section 17.2).
func isRetry(first byte) bool { return first&0xf0 == 0xf0 }

// shake performs a handshake from an address, and calls check during it.
func shake(t *testing.T, ctx context.Context, p *Proxy, ca *testCA, from string, came chan byte, check func(tls.ConnectionState) error) error {
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)})
	if err != nil {
		return err
	}
	t.Cleanup(func() { socket.Close() })
	conn, err := quic.Dial(ctx, watchedPackets{socket, came}, p.cfg.OnHTTP3.LocalAddr(),
		&tls.Config{RootCAs: ca.pool(), ServerName: testHost, NextProtos: []string{"h3"}, VerifyConnection: check},
		&quic.Config{MaxIdleTimeout: time.Hour})
	if err == nil {
		t.Cleanup(func() { _ = conn.CloseWithError(0, "") })
	}
	return err
}

// halfShake starts a handshake and stalls it until the test ends. It returns the first byte of the response.
func halfShake(t *testing.T, p *Proxy, ca *testCA, from string) byte {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended, came := make(chan error, 1), make(chan byte, 1)
	go func() {
		defer close(ended)
		ended <- shake(t, ctx, p, ca, from, came, func(tls.ConnectionState) error { <-ctx.Done(); return ctx.Err() })
	}()
	t.Cleanup(func() { cancel(); <-ended })

	select {
	case first := <-came:
		return first
	case err := <-ended:
		if len(came) == 0 {
			t.Fatalf("the handshake from %s got no response: %v", from, err)
		}
		return <-came
	}
}

// Clients start handshakes and never complete them. Above the limit, a client must validate its address, and is then
// served.
func TestQUICLimitsUnvalidatedHandshakes(t *testing.T) {
	need.Loopback(t, "127.0.0.2", "127.0.0.3")
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withH3(t, ca))
	p.h3.handshakes.Unproven, p.h3.handshakeTimeout = conn.NewLimiter(3, 2), time.Minute
	run(t, p)
	for _, c := range []struct {
		from  string
		retry bool
	}{{"127.0.0.1", false}, {"127.0.0.1", false}, {"127.0.0.1", true}, {"127.0.0.2", false}, {"127.0.0.3", true}} {
		equal(t, c.from+" has to prove its address", isRetry(halfShake(t, p, ca, c.from)), c.retry)
	}
	if err := shake(t, t.Context(), p, ca, "127.0.0.1", nil, nil); err != nil {
		t.Errorf("a client that proves its address: %v", err)
	}
}

// Clients validate their addresses and then stall. Pending handshakes are limited per client and in total. Completed
// ones do not count.
func TestUnfinishedQUICHandshakesAreLimitedEvenAfterAddressValidation(t *testing.T) {
	need.Loopback(t, "127.0.0.2", "127.0.0.3")
	ca := newCA(t)
	p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withH3(t, ca), func(c *Config) {
		c.IdleTimeout = time.Hour // closing a connection also releases its handshake
	})
	p.h3.handshakes, p.h3.handshakeTimeout = &conn.Handshakes{Unproven: conn.NewLimiter(0, 0), Proven: conn.NewLimiter(2, 1)}, time.Minute // every client must validate its address
	run(t, p)
	room := func(from string) bool { return p.h3.handshakes.Proven.Room(conn.ClientOf(netip.MustParseAddr(from))) }
	refused := func(from string) bool {
		t.Helper()
		err := shake(t, t.Context(), p, ca, from, nil, nil)
		var e *quic.TransportError
		if err != nil && !(errors.As(err, &e) && e.ErrorCode == quic.ConnectionRefused) {
			t.Errorf("a handshake from %s: %v", from, err)
		}
		return err != nil
	}
	for range 3 {
		equal(t, "refused, one after the other", refused("127.0.0.2"), false)
		poll.Until(t, "its handshake counts no more", func() bool { return room("127.0.0.2") })
	}
	halfShake(t, p, ca, "127.0.0.1")
	poll.Until(t, "one is under way", func() bool { return !room("127.0.0.1") })
	equal(t, "refused, of the same client", refused("127.0.0.1"), true)
	equal(t, "refused, of another", refused("127.0.0.2"), false)
	poll.Until(t, "its handshake counts no more", func() bool { return room("127.0.0.2") })
	halfShake(t, p, ca, "127.0.0.2")
	poll.Until(t, "two are under way", func() bool { return !room("127.0.0.3") })
	equal(t, "refused, of a third", refused("127.0.0.3"), true)
	if n := counter(t, p, "perigee_edgeproxy_refused_connections_total", ""); n < 2 { // the first flight may be two packets
		t.Errorf("%v refusals were counted, want 2", n)
	}
}
