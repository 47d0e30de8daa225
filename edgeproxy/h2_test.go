package edgeproxy

import (
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// onBothListeners runs a test with an HTTP/2 connection over TLS and with a plain one. prepare runs before the gateway starts.
func onBothListeners(t *testing.T, prepare func(listener), test func(*testing.T, *Proxy, *h2)) {
	for _, name := range []string{"TLS", "plain"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ca := newCA(t)
			p := newProxy(t, newWorld("fra-1"), "fra-1", newLocal(greet), newHops(), withTLS(t, ca), quiet)
			for _, l := range p.listeners {
				prepare(l)
			}
			run(t, p)

			if _, plain := p.Addrs(); name == "plain" {
				test(t, p, startH2(dialFrom(t, "127.0.0.1", plain), false))
			} else {
				test(t, p, dialH2(t, p, ca, false))
			}
		})
	}
}

// nextFrame discards frames until one of type F arrives.
func nextFrame[F http2.Frame](t *testing.T, c *h2) F {
	t.Helper()
	for {
		frame, err := c.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		if f, ok := frame.(F); ok {
			return f
		}
	}
}

func TestHTTP2LimitsApplyOnBothListeners(t *testing.T) {
	sendNoPings := func(l listener) { l.server.HTTP2.SendPingTimeout = time.Hour } // an unanswered one would close the connection
	onBothListeners(t, sendNoPings, func(t *testing.T, p *Proxy, c *h2) {
		settings := nextFrame[*http2.SettingsFrame](t, c)
		for id, want := range map[http2.SettingID]uint32{
			http2.SettingInitialWindowSize:     flow.InitialStreamWindow,
			http2.SettingMaxConcurrentStreams:  maxStreamsPerConn,
			http2.SettingMaxFrameSize:          maxHTTP2FrameSize,
			http2.SettingMaxHeaderListSize:     maxHeaderReadBytes + 320, // net/http adds the overhead of ten fields
			http2.SettingEnableConnectProtocol: 1,
		} {
			got, _ := settings.Value(id)
			equal(t, id.String(), got, want)
		}
		equal(t, "connection window", 65535+nextFrame[*http2.WindowUpdateFrame](t, c).Increment, flow.InitialConnWindow)

		if err := c.roundTrip(1, c.head); err != nil {
			t.Fatal(err)
		}
		equal(t, "limits are reported as missing", p.LacksHTTP2Limits(), false)

		for range 5000 {
			_ = c.WritePing(false, [8]byte{}) // fails once the gateway has closed the connection
		}
		if _, err := io.Copy(io.Discard, c.conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the connection is still open after a flood of pings")
		}
	})
}

func TestDrainSendsGoAwayOnIdleHTTP2Connections(t *testing.T) {
	onBothListeners(t, func(listener) {}, func(t *testing.T, p *Proxy, c *h2) {
		if err := c.roundTrip(1, c.head); err != nil {
			t.Fatal(err)
		}
		drained := make(chan error, 1)
		go func() { drained <- p.Drain(t.Context()) }()

		equal(t, "code", nextFrame[*http2.GoAwayFrame](t, c).ErrCode, http2.ErrCodeNo)
		c.conn.Close()
		if err := <-drained; err != nil {
			t.Error(err)
		}
	})
}

func TestGatewayNoticesUnusedHTTP2Hook(t *testing.T) {
	removeHooks := func(l listener) { l.server.TLSNextProto = nil }
	onBothListeners(t, removeHooks, func(t *testing.T, p *Proxy, c *h2) {
		if err := c.roundTrip(1, c.head); err != nil {
			t.Fatal(err)
		}
		equal(t, "limits are reported as missing", p.LacksHTTP2Limits(), true)
	})
}
