package edgeproxy

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/placement"
)

const (
	passTries        = 3                // gateways to try; the last may take up to the handshake timeout
	passIdleTimeout  = 30 * time.Minute // a backstop, since the terminating gateway has its own timeouts
	drainIdleTimeout = 5 * time.Second  // idle timeout while this node drains
	passLinger       = time.Second      // time for a client to notice the close
	passChunk        = 32 << 10         // read buffer size
)

// Outcomes of a TLS passthrough.
const (
	passedOn    = "ok"
	passNowhere = "no-gateway" // no permitted gateway accepted the connection
	passBroken  = "broken"     // the link to the other gateway failed
	passSilent  = "silent"     // idle timeout
)

// terminates reports whether this node may terminate TLS for a host. If not, it returns the rule that forbids it.
func (p *Proxy) terminates(v *perigee.View, host string) (rule string, ok bool) {
	return placement.Terminates(v.Desired, host, p.claims(v))
}

// claims returns the claims in this node's certificate.
func (p *Proxy) claims(v *perigee.View) perigee.NodeClaims {
	if self := v.Observed.Nodes[p.cfg.Self]; self != nil {
		return self.NodeClaims
	}
	return perigee.NodeClaims{ID: p.cfg.Self, Region: p.cfg.Region}
}

// passThroughIfExcluded tunnels a connection to another gateway if this node may not terminate TLS for host. In that
// case it returns true once the connection has closed. read holds the bytes already consumed, which are sent first.
func (p *Proxy) passThroughIfExcluded(conn net.Conn, host string, read []byte) bool {
	v := p.cfg.View()
	if _, ok := p.terminates(v, host); ok {
		return false
	}
	defer conn.Close()
	outcome := passNowhere
	if p.passing.enter() {
		defer p.passing.leave()
		outcome = p.passThrough(v, conn, host, read)
	}
	p.metrics.passed.WithLabelValues(outcome).Inc()
	p.log.LogAttrs(p.life, slog.LevelDebug, "connection passed on", slog.String("host", host), slog.String("outcome", outcome))
	return true
}

// passThrough tunnels a connection to the nearest gateway that accepts it. No client data is sent before a gateway has
// accepted.
func (p *Proxy) passThrough(v *perigee.View, conn net.Conn, host string, read []byte) (outcome string) {
	ctx, cancel := context.WithCancel(p.life)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	x := &passthroughBody{conn: conn, first: read}
	x.markActive()
	gateways := placement.Terminators(v, p.claims(v), host, p.cfg.Hops.RTT)
	gateways = gateways[:min(len(gateways), passTries)]
	for i, id := range gateways {
		ctx := ctx
		if i == len(gateways)-1 && p.cfg.WithPatience != nil {
			ctx = p.cfg.WithPatience(ctx)
		}
		r := (&http.Request{
			Method: http.MethodPost, URL: &url.URL{Path: "/"}, Host: host, ContentLength: -1, Body: x,
			Header: http.Header{hopPass: {conn.RemoteAddr().String()}},
		}).WithContext(ctx)
		late := time.AfterFunc(headerTimeout, cancel) // no client waits longer for a handshake
		resp, _, err := p.cfg.Hops.RoundTrip(ctx, id, r)
		late.Stop()
		if errors.As(err, new(*perigee.HopError)) {
			p.log.Debug("gateway rejected a passthrough connection", "peer", id, "host", host, "err", err)
			continue
		}
		if err != nil {
			return passBroken
		}
		p.metrics.passing.Inc()
		defer p.metrics.passing.Dec()
		return p.relay(x, resp.Body, cancel)
	}
	_ = conn.SetWriteDeadline(time.Now().Add(passLinger))
	_, _ = conn.Write(alertInternal) // the client may have disconnected
	return passNowhere
}

// alertInternal is a TLS internal_error alert (RFC 8446, section 6). Without the host's key, this node cannot send a
// more helpful error.
var alertInternal = []byte{21, 3, 3, 0, 2, 2, 80}

// relay copies data from the other gateway to the client until the connection closes. The mesh handles the opposite
// direction by reading from x.
func (p *Proxy) relay(x *passthroughBody, back io.ReadCloser, cancel context.CancelFunc) string {
	defer back.Close()
	done := make(chan struct{})
	defer close(done)
	go p.cancelWhenIdle(x, cancel, done)
	buf := make([]byte, passChunk)
	for {
		n, err := back.Read(buf)
		if n > 0 {
			x.markActive()
			_ = x.conn.SetWriteDeadline(time.Now().Add(p.cfg.StallTimeout))
			if _, werr := x.conn.Write(buf[:n]); werr != nil {
				return passedOn // the client left
			}
			x.markActive()
		}
		switch {
		case err == io.EOF:
			x.finish()
			return passedOn
		case x.silent.Load():
			return passSilent
		case err != nil && x.ended.Load():
			return passedOn // the client left first
		case err != nil:
			return passBroken
		}
	}
}

// cancelWhenIdle cancels a passthrough connection when its idle timeout expires.
func (p *Proxy) cancelWhenIdle(x *passthroughBody, cancel context.CancelFunc, done <-chan struct{}) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return
		case now := <-tick.C:
			limit := passIdleTimeout
			if p.draining.Load() {
				limit = drainIdleTimeout
			}
			if now.Sub(time.Unix(0, x.last.Load())) > limit {
				x.silent.Store(true)
				cancel()
				return
			}
		}
	}
}

// passthroughBody presents the data from a client connection as a request body.
type passthroughBody struct {
	conn   net.Conn
	first  []byte       // bytes consumed while reading the ClientHello
	last   atomic.Int64 // time of the last activity, in Unix nanoseconds
	ended  atomic.Bool  // the client has stopped sending
	silent atomic.Bool  // the idle timeout expired
}

func (x *passthroughBody) markActive() { x.last.Store(time.Now().UnixNano()) }

// Read returns what the client sends.
func (x *passthroughBody) Read(b []byte) (int, error) {
	if len(x.first) > 0 {
		n := copy(b, x.first)
		x.first = x.first[n:]
		return n, nil
	}
	n, err := x.conn.Read(b)
	if x.markActive(); err != nil {
		x.ended.Store(true)
	}
	return n, err
}

// Close stops reading from the client. Writing to it continues.
func (x *passthroughBody) Close() error { return x.conn.SetReadDeadline(time.Unix(1, 0)) }

// finish half-closes the connection and briefly waits for the client to close too. Data arriving at a closed socket
// would cause a reset, and the client would lose any unread data.
func (x *passthroughBody) finish() {
	if c := conn.HalfOf(x.conn); c == nil || c.CloseWrite() != nil {
		return
	}
	_ = x.conn.SetReadDeadline(time.Now().Add(passLinger))
	_, _ = io.Copy(io.Discard, x.conn)
}
