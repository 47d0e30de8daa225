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
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/placement"
)

const (
	maxPassthroughAttempts = 3                // gateways to try; the last may take up to the handshake timeout
	passthroughIdleTimeout = 30 * time.Minute // a backstop, since the terminating gateway has its own timeouts
	drainIdleTimeout       = 5 * time.Second  // idle timeout while this node drains
	passthroughCloseWait   = time.Second      // time for a client to notice the close
	passthroughBufferSize  = 32 << 10         // read buffer size
)

// Outcomes of a TLS passthrough.
const (
	passthroughOK        = "ok"
	passthroughNoGateway = "no-gateway" // no permitted gateway accepted the connection
	passthroughBroken    = "broken"     // the link to the other gateway failed
	passthroughTimedOut  = "silent"     // idle timeout
)

// mayTerminateTLS reports whether this node may terminate TLS for a host. If not, it returns the rule that forbids
// it.
func (p *Proxy) mayTerminateTLS(v *perigee.View, host string) (rule string, ok bool) {
	return placement.Terminates(v.Desired, host, p.ownCertificateClaims(v))
}

// needsPassthrough reports whether another gateway must do the handshake for a host. That is so outside the host's
// residency, and while the host depends on a wildcard certificate whose key another residency keeps from this node.
func (p *Proxy) needsPassthrough(v *perigee.View, host string) bool {
	if _, ok := p.mayTerminateTLS(v, host); !ok {
		return true
	}

	// Checking the rules of a wildcard takes a pass over all hosts, so rule out the common cases first.
	name := manifest.CertificateName(v.Desired, host)
	if name == host || !v.Desired.HasHost(host) {
		return false
	}
	if p.cfg.Shared != nil && p.cfg.Shared(host) != nil {
		return false
	}

	_, mayHoldKey := p.mayTerminateTLS(v, name)
	return !mayHoldKey && len(p.keyHolders(v, host)) > 0
}

// keyHolders returns the other gateways that may hold the key of a host's certificate, nearest first.
func (p *Proxy) keyHolders(v *perigee.View, host string) []perigee.NodeID {
	return placement.Terminators(v, p.ownCertificateClaims(v), manifest.CertificateName(v.Desired, host), p.cfg.Hops.RTT)
}

// ownCertificateClaims returns the claims in this node's certificate.
func (p *Proxy) ownCertificateClaims(v *perigee.View) perigee.NodeClaims {
	if self := v.Observed.Nodes[p.cfg.Self]; self != nil {
		return self.NodeClaims
	}
	return perigee.NodeClaims{ID: p.cfg.Self, Region: p.cfg.Region}
}

// passThroughIfExcluded tunnels a connection to another gateway if this node may not terminate TLS for host. In that
// case it returns true once the connection has closed. read holds the bytes already consumed, which are sent first.
func (p *Proxy) passThroughIfExcluded(conn net.Conn, host string, read []byte) bool {
	v := p.cfg.View()
	if !p.needsPassthrough(v, host) {
		return false
	}
	defer conn.Close()
	outcome := passthroughNoGateway
	if p.passthroughGate.enter() {
		defer p.passthroughGate.leave()
		outcome = p.passThrough(v, conn, host, read)
	}
	p.metrics.passthroughOut.WithLabelValues(outcome).Inc()
	p.log.LogAttrs(p.lifetimeCtx, slog.LevelDebug, "TLS passthrough connection closed", slog.String("host", host), slog.String("outcome", outcome))
	return true
}

// passThrough tunnels a connection to the nearest gateway that accepts it. Only the ClientHello is sent before a
// gateway has accepted.
func (p *Proxy) passThrough(v *perigee.View, conn net.Conn, host string, clientHello []byte) (outcome string) {
	ctx, cancel := context.WithCancel(p.lifetimeCtx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	body := &passthroughBody{conn: conn}
	body.markActive()

	gateways := p.keyHolders(v, host)
	if len(gateways) == 0 { // the CA must still be able to validate the host, which then gets its own certificate
		gateways = placement.Terminators(v, p.ownCertificateClaims(v), host, p.cfg.Hops.RTT)
	}
	gateways = gateways[:min(len(gateways), maxPassthroughAttempts)]

	var outage outageWait
	for i := 0; i < len(gateways); i++ {
		ctx, id := ctx, gateways[i]
		if i == len(gateways)-1 && p.cfg.WithPatience != nil {
			ctx = p.cfg.WithPatience(ctx) // no other gateway is left, so wait for a slow one
		}
		// Each reader of the offer yields the ClientHello and then waits. Only accept connects one of them to the client,
		// so a refusal consumes nothing that the next gateway needs.
		offer := newPassthroughOffer(ctx, body, clientHello)
		// A ClientHello is safe to repeat. An idempotent method lets the mesh give up on a silent gateway.
		r := (&http.Request{
			Method:        http.MethodPut,
			URL:           &url.URL{Path: "/"},
			Host:          host,
			ContentLength: -1,
			Body:          offer.original,
			GetBody:       offer.newCopy,
			Header:        http.Header{headerHopPassthrough: {conn.RemoteAddr().String()}},
		}).WithContext(ctx)

		timeout := time.AfterFunc(headerTimeout, cancel) // no client waits longer for a handshake
		resp, _, err := p.cfg.Hops.RoundTrip(ctx, id, r)
		timeout.Stop()

		// Only a HopError shows that the gateway has not accepted the connection, so that another one may take it.
		if errors.As(err, new(*perigee.HopError)) {
			p.log.Debug("another gateway rejected a TLS passthrough connection", "peer", id, "host", host, "err", err)
			if i == len(gateways)-1 && p.isShortOutage(err) && outage.pause(ctx, p) {
				gateways = append(gateways, id)
			}
			continue
		}
		if err != nil {
			return passthroughBroken
		}

		offer.accept()
		p.metrics.openPassthroughs.Inc()
		defer p.metrics.openPassthroughs.Dec()
		return p.relayPassthrough(body, resp.Body, cancel)
	}

	_ = conn.SetWriteDeadline(time.Now().Add(passthroughCloseWait))
	_, _ = conn.Write(tlsAlertInternalError) // the client may have disconnected
	return passthroughNoGateway
}

// tlsAlertInternalError is a TLS internal_error alert (RFC 8446, section 6). Without the host's key, this node
// cannot send a more helpful error.
var tlsAlertInternalError = []byte{21, 3, 3, 0, 2, 2, 80}

// relayPassthrough copies data from the other gateway to the client until the connection closes. The mesh handles
// the opposite direction by reading from x.
func (p *Proxy) relayPassthrough(x *passthroughBody, back io.ReadCloser, cancel context.CancelFunc) string {
	defer back.Close()
	done := make(chan struct{})
	defer close(done)
	go p.cancelWhenIdle(x, cancel, done)
	buf := make([]byte, passthroughBufferSize)
	for {
		n, err := back.Read(buf)
		if n > 0 {
			x.markActive()
			_ = x.conn.SetWriteDeadline(time.Now().Add(p.cfg.StallTimeout))
			if _, werr := x.conn.Write(buf[:n]); werr != nil {
				return passthroughOK // the client disconnected
			}
			x.markActive()
		}
		switch {
		case err == io.EOF:
			x.closeGracefully()
			return passthroughOK
		case x.timedOut.Load():
			return passthroughTimedOut
		case err != nil && x.clientClosed.Load():
			return passthroughOK // the client closed the connection before the other gateway did
		case err != nil:
			return passthroughBroken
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
			limit := passthroughIdleTimeout
			if p.draining.Load() {
				limit = drainIdleTimeout
			}
			if now.Sub(time.Unix(0, x.lastActiveNanos.Load())) > limit {
				x.timedOut.Store(true)
				cancel()
				return
			}
		}
	}
}

// passthroughBody presents the data from a client connection as a request body.
type passthroughBody struct {
	conn            net.Conn
	lastActiveNanos atomic.Int64 // time of the last activity, in Unix nanoseconds
	clientClosed    atomic.Bool  // the client has stopped sending
	timedOut        atomic.Bool  // the idle timeout expired
}

func (x *passthroughBody) markActive() { x.lastActiveNanos.Store(time.Now().UnixNano()) }

// Read returns the client's data that follows the ClientHello.
func (x *passthroughBody) Read(b []byte) (int, error) {
	n, err := x.conn.Read(b)
	x.markActive()
	if err != nil {
		x.clientClosed.Store(true)
	}
	return n, err
}

// Close stops reading from the client. Writing to it continues.
func (x *passthroughBody) Close() error { return x.conn.SetReadDeadline(time.Unix(1, 0)) }

// closeGracefully half-closes the connection and briefly waits for the client to close too. Data arriving at a
// closed socket would cause a reset, and the client would lose any unread data.
func (x *passthroughBody) closeGracefully() {
	if c := conn.HalfOf(x.conn); c == nil || c.CloseWrite() != nil {
		return
	}
	_ = x.conn.SetReadDeadline(time.Now().Add(passthroughCloseWait))
	_, _ = io.Copy(io.Discard, x.conn)
}
