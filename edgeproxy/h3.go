package edgeproxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/flow"
	"github.com/perigee-edge/perigee/internal/sys/handover"
)

// HTTP/3 limits, in addition to those in listen.go.
const (
	maxUniStreams           = 8               // per connection: one control stream, two for QPACK, and spares for reserved types
	quicHandshakeTimeout    = 5 * time.Second // idle timeout of a handshake; the total timeout is twice this
	quicHandshakesPerSecond = 500             // above this rate, clients must first validate their address with a QUIC Retry
	drainGracePeriod        = time.Second     // time for clients to notice a drain before their connection closes
	quicPacketSize          = 1200            // initial packet size, which every network path supports
)

// http3Server serves HTTP/3 on one UDP socket. It accepts connections and streams itself, because quic-go's server
// has no request header timeout and no limit on running handlers.
//
// While draining, it rejects new requests with H3_REQUEST_REJECTED, which lets clients retry on another connection. It
// cannot send GOAWAY, because quic-go exposes either the request streams or the control stream, but not both.
type http3Server struct {
	p                *Proxy
	socket           net.PacketConn
	handshakes       *conn.Handshakes
	transport        *quic.Transport
	server           *http3.Server
	headerTimeout    time.Duration // request header timeout
	handshakeTimeout time.Duration // handshake idle timeout
	windowAccounts   sync.Map      // *quic.Conn -> *flow.Account

	draining  chan struct{} // closed by drain
	drainOnce sync.Once
	stopped   chan struct{} // closed when run has ended
	conns     sync.WaitGroup
}

// newHTTP3Server returns a server for socket, which it does not read until run is called.
func newHTTP3Server(p *Proxy, socket net.PacketConn) *http3Server {
	handshakeRate := rate.NewLimiter(quicHandshakesPerSecond, quicHandshakesPerSecond)
	h := &http3Server{
		p:                p,
		socket:           socket,
		handshakes:       conn.NewHandshakes(),
		headerTimeout:    headerTimeout,
		handshakeTimeout: quicHandshakeTimeout,
		draining:         make(chan struct{}),
		stopped:          make(chan struct{}),
	}
	h.conns.Add(1) // for the accept loop in run

	// The prefix of connection IDs tells apart the processes that share the port during an upgrade. The reset key lets
	// clients notice a restart without waiting for a timeout.
	h.transport = &quic.Transport{
		Conn:                  socket,
		ConnectionIDGenerator: handover.ConnIDPrefix(p.cfg.Mark),
		StatelessResetKey:     (*quic.StatelessResetKey)(p.cfg.ResetKey),
		VerifySourceAddress:   func(a net.Addr) bool { return h.handshakes.Crowded(conn.AddrOf(a)) || !handshakeRate.Allow() },
		ConnContext: func(ctx context.Context, client *quic.ClientInfo) (context.Context, error) {
			if p.connLimiter.Full() { // the address may be spoofed, so do not count it yet
				return nil, errors.New("too many connections")
			}
			ctx, err := h.handshakes.Begin(ctx, client)
			if err != nil {
				p.metrics.refusedConns.Inc()
			}
			return ctx, err
		},
	}

	h.server = &http3.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if s, ok := w.(interface{ SetReadDeadline(time.Time) error }); ok {
				_ = s.SetReadDeadline(time.Time{}) // clear the header deadline; never fails
			}
			p.ServeHTTP(w, r)
		}),
		MaxHeaderBytes: maxHeaderReadBytes,
		IdleTimeout:    p.cfg.IdleTimeout,
		ConnContext: func(ctx context.Context, c *quic.Conn) context.Context {
			// The session counts canceled and malformed requests, and calls this function if there are too many.
			ctx, _ = conn.WithSession(ctx, func() {
				_ = c.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeExcessiveLoad), "too many canceled requests")
			})
			return ctx
		},
	}
	return h
}

func (h *http3Server) quicConfig() *quic.Config {
	return &quic.Config{
		HandshakeIdleTimeout:           h.handshakeTimeout,
		MaxIdleTimeout:                 h.p.cfg.IdleTimeout + webSocketCloseTimeout, // leave time to close idle WebSockets cleanly
		MaxIncomingStreams:             maxStreamsPerConn,
		MaxIncomingUniStreams:          maxUniStreams,
		InitialStreamReceiveWindow:     flow.InitialStreamWindow,
		MaxStreamReceiveWindow:         flow.MaxStreamWindow,
		InitialConnectionReceiveWindow: flow.InitialConnWindow,
		MaxConnectionReceiveWindow:     flow.MaxConnWindow,
		AllowConnectionWindowIncrease:  h.allowWindowIncrease,
		InitialPacketSize:              quicPacketSize,

		Allow0RTT: false, // 0-RTT data can be replayed by an attacker
	}
}

// allowWindowIncrease pays for a larger connection window, which bounds the unread data of all streams.
func (h *http3Server) allowWindowIncrease(c *quic.Conn, delta uint64) bool {
	account, ok := h.windowAccounts.Load(c)
	return ok && account.(*flow.Account).Grow(int64(delta))
}

// run serves until ctx is canceled, then aborts any requests in progress.
func (h *http3Server) run(ctx context.Context) error {
	defer close(h.stopped)
	defer h.socket.Close()
	defer h.conns.Wait()
	defer h.transport.Close() // its only error comes from closing the socket
	l, err := h.transport.Listen(h.p.withClusterTicketKeys(&tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     []string{http3.NextProtoH3},
		GetCertificate: h.p.certs.getCertificate,
	}), h.quicConfig())
	if err != nil {
		return fmt.Errorf("serve HTTP/3 on %s: %w", h.socket.LocalAddr(), err)
	}
	accepting, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(accepting, func() { _ = l.Close() })() // rejects pending handshakes but keeps connections
	h.conns.Go(func() {
		select {
		case <-h.draining:
			for late := time.Now().Add(drainGracePeriod); h.handshakes.UnderWay() && time.Now().Before(late); {
				backoff.Sleep(accepting, 10*time.Millisecond) // let pending handshakes finish; new ones go to the successor
			}
			stop()
		case <-accepting.Done():
		}
	})
	err = h.acceptLoop(ctx, accepting, l)
	h.conns.Done()
	if err != nil {
		return fmt.Errorf("serve HTTP/3 on %s: %w", h.socket.LocalAddr(), err)
	}
	<-ctx.Done()
	return nil
}

// acceptLoop accepts QUIC connections until the accepting context is canceled.
func (h *http3Server) acceptLoop(ctx, accepting context.Context, l *quic.Listener) error {
	for {
		conn, err := l.Accept(accepting)
		if err != nil {
			if accepting.Err() == nil {
				return err
			}
			return nil
		}
		h.handshakes.Finished(conn.Context())
		h.conns.Go(func() { h.serveIfWithinLimits(ctx, conn) })
	}
}

// drain closes connections gracefully and waits until they are gone or ctx is canceled.
func (h *http3Server) drain(ctx context.Context) error {
	h.drainOnce.Do(func() { close(h.draining) })
	gone := make(chan struct{})
	go func() { h.conns.Wait(); close(gone) }()
	select {
	case <-gone:
		return nil
	case <-h.stopped:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// serveIfWithinLimits serves a connection if the connection limits allow it. The client's address has been validated.
func (h *http3Server) serveIfWithinLimits(ctx context.Context, c *quic.Conn) {
	limiter, client := h.p.connLimiter, conn.ClientOf(conn.AddrOf(c.RemoteAddr()))
	if limiter.Enter() {
		if limiter.EnterClient(client) {
			h.serveConn(ctx, c)
			h.p.cfg.Measured(conn.AddrOf(c.RemoteAddr()), c.ConnectionStats().SmoothedRTT)
			limiter.LeaveClient(client)
			limiter.Leave()
			return
		}
		limiter.Leave() // release the slot before the client is notified
		h.p.rejectionLog.Crowded(client, limiter.PerClient)
	} else {
		h.p.rejectionLog.Full(limiter.Most)
	}
	_ = c.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeExcessiveLoad), "too many connections")
}

// serveConn serves one connection until it ends.
func (h *http3Server) serveConn(ctx context.Context, conn *quic.Conn) {
	raw, err := h.server.NewRawServerConn(conn)
	if err != nil {
		return // the connection has ended
	}

	// allowWindowIncrease charges this account, so that the unread uploads of all connections share one budget.
	account := h.p.flowWindowMemory.Open()
	defer account.Close()
	h.windowAccounts.Store(conn, account)
	defer h.windowAccounts.Delete(conn)

	var streams sync.WaitGroup
	defer streams.Wait()
	streams.Go(func() {
		for {
			s, err := conn.AcceptUniStream(conn.Context())
			if err != nil {
				return
			}
			streams.Go(func() { raw.HandleUnidirectionalStream(s) })
		}
	})

	// A request holds a slot until its handler returns, so a client cannot exceed the limit by resetting streams.
	accepting, drained := context.WithCancel(conn.Context())
	defer drained()
	slots := make(chan struct{}, maxStreamsPerConn)
	streams.Go(func() { h.closeWhenDrained(ctx, conn, raw, slots, drained) })
	for {
		s, err := conn.AcceptStream(accepting)
		if err != nil {
			break
		}
		if h.isDraining() || !tryAcquire(slots) {
			// ErrCodeRequestRejected tells the client that nothing was processed, so it may repeat the request.
			s.ReleaseStreamCredit() // lets the client open another stream in place of this one
			s.CancelRead(quic.StreamErrorCode(http3.ErrCodeRequestRejected))
			s.CancelWrite(quic.StreamErrorCode(http3.ErrCodeRequestRejected))
			continue
		}

		_ = s.SetReadDeadline(time.Now().Add(h.headerTimeout)) // never fails
		streams.Go(func() {
			defer func() { <-slots }()
			raw.HandleRequestStream(s)
		})
	}
}

// closeWhenDrained waits for a drain, then closes the connection once it has no requests in progress.
func (h *http3Server) closeWhenDrained(ctx context.Context, conn *quic.Conn, raw *http3.RawServerConn, slots chan struct{}, drained func()) {
	select {
	case <-conn.Context().Done():
		return
	case <-h.draining:
	}
	for range cap(slots) { // acquiring every slot waits for all requests
		select {
		case slots <- struct{}{}:
		case <-conn.Context().Done():
			return
		}
	}
	linger := time.NewTimer(drainGracePeriod + 3*conn.ConnectionStats().SmoothedRTT) // the last response may still be in transit
	defer linger.Stop()
	select {
	case <-linger.C:
	case <-conn.Context().Done():
		return
	case <-ctx.Done():
	}
	drained()
	// This code tells the client that a request it has just sent was not started and can be retried. Idle clients do
	// not treat it as an error.
	_ = raw.CloseWithError(quic.ApplicationErrorCode(http3.ErrCodeRequestRejected), "node is shutting down")
}

func (h *http3Server) isDraining() bool {
	select {
	case <-h.draining:
		return true
	default:
		return false
	}
}

func tryAcquire(slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	default:
		return false
	}
}
