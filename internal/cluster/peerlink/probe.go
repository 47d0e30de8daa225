package peerlink

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	probeMagic   = "?pg" // '?' starts with two zero bits and is not a membership packet type
	probeRequest = 1
	probeReply   = 2

	probeAttempts = 3
	probeTimeout  = time.Second // timeout per attempt

	probeRepliesPerSecond = 50
)

// probeNonce matches a probe reply to its request.
type probeNonce [16]byte

const probeSize = len(probeMagic) + 1 + len(probeNonce{})

func isProbe(b []byte) bool {
	return len(b) >= len(probeMagic) && string(b[:len(probeMagic)]) == probeMagic
}

// prober sends and answers reachability probes. Replies are the same size as requests, which prevents amplification
// attacks.
type prober struct {
	write        func([]byte, net.Addr) (int, error)
	onReply      func() // called for each reply sent
	replyLimiter *rate.Limiter

	mu             sync.Mutex // guards pendingByNonce
	pendingByNonce map[probeNonce]chan struct{}
}

func newProber(write func([]byte, net.Addr) (int, error), answered func()) *prober {
	return &prober{
		write:          write,
		onReply:        answered,
		replyLimiter:   rate.NewLimiter(probeRepliesPerSecond, probeRepliesPerSecond),
		pendingByNonce: map[probeNonce]chan struct{}{},
	}
}

// handle processes a probe request or reply. Replies are matched by nonce only, because a multihomed host may reply
// from a different address.
func (p *prober) handle(b []byte, from net.Addr) {
	if len(b) != probeSize {
		return
	}
	nonce := probeNonce(b[len(probeMagic)+1:])
	switch b[len(probeMagic)] {
	case probeRequest:
		if p.replyLimiter.Allow() {
			p.onReply()
			_, _ = p.write(encodeProbe(probeReply, nonce), from) // the sender retries if the reply is lost
		}
	case probeReply:
		p.mu.Lock()
		defer p.mu.Unlock()
		if done, ok := p.pendingByNonce[nonce]; ok {
			close(done)
			delete(p.pendingByNonce, nonce)
		}
	}
}

func encodeProbe(kind byte, nonce probeNonce) []byte {
	return append(append([]byte(probeMagic), kind), nonce[:]...)
}

// probeUDP sends probes until one is answered.
func (p *prober) probeUDP(ctx context.Context, addr netip.AddrPort) error {
	var nonce probeNonce
	_, _ = rand.Read(nonce[:]) // never fails
	done := make(chan struct{})
	p.mu.Lock()
	p.pendingByNonce[nonce] = done
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.pendingByNonce, nonce)
	}()
	again := time.NewTicker(probeTimeout)
	defer again.Stop()
	for range probeAttempts {
		if _, err := p.write(encodeProbe(probeRequest, nonce), net.UDPAddrFromAddrPort(addr)); err != nil {
			return fmt.Errorf("probe %s: %w", addr, err)
		}
		select {
		case <-done:
			return nil
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("probe %s: %w", addr, context.Cause(ctx))
		}
	}
	return fmt.Errorf("probe %s: no answer within %v: check that UDP port %d is open to this node and that the address is the one others should use",
		addr, probeAttempts*probeTimeout, addr.Port())
}

// handleTCPProbe reports whether a TCP connection starts with a probe, and answers it. Otherwise it returns a
// connection that replays the bytes already read.
func (p *prober) handleTCPProbe(c net.Conn) (net.Conn, bool, error) {
	b := make([]byte, len(probeMagic))
	if _, err := io.ReadFull(c, b); err != nil {
		return nil, false, err
	}
	if !isProbe(b) {
		return &prefixedConn{Conn: c, prefix: b}, false, nil
	}
	b = append(b, make([]byte, probeSize-len(b))...)
	if _, err := io.ReadFull(c, b[len(probeMagic):]); err != nil {
		return nil, true, err
	}
	if b[len(probeMagic)] != probeRequest || !p.replyLimiter.Allow() {
		return nil, true, nil
	}
	p.onReply()
	_, err := c.Write(encodeProbe(probeReply, probeNonce(b[len(probeMagic)+1:])))
	return nil, true, err
}

// prefixedConn is a connection that replays bytes that were already read from it.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

// Read implements net.Conn.
func (c *prefixedConn) Read(b []byte) (int, error) {
	if len(c.prefix) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.prefix)
	c.prefix = c.prefix[n:]
	return n, nil
}

// probeTCP sends one probe over TCP and verifies the reply.
func probeTCP(ctx context.Context, addr netip.AddrPort) error {
	ctx, cancel := context.WithTimeout(ctx, probeAttempts*probeTimeout)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	var nonce probeNonce
	_, _ = rand.Read(nonce[:]) // never fails
	if _, err := c.Write(encodeProbe(probeRequest, nonce)); err != nil {
		return err
	}
	got := make([]byte, probeSize)
	if _, err := io.ReadFull(c, got); err != nil {
		return err
	}
	if !bytes.Equal(got, encodeProbe(probeReply, nonce)) {
		return errors.New("invalid probe reply: the server is not a Perigee node")
	}
	return nil
}

// CheckReachable checks that a node, or a joining node's DialFromSocket socket, responds at addr. It sends up to three UDP probes over
// three seconds and, if TCP is enabled, one TCP probe in parallel. Either reply counts as success. CheckReachable does not
// identify the responder. An address behind NAT that has talked to this node may respond even though other nodes cannot
// reach it.
func (l *Link) CheckReachable(ctx context.Context, addr netip.AddrPort) error {
	if err := l.waitUntilListening(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(l.runCtx, func() { cancel(ErrClosed) })
	defer stop()
	if l.cfg.TCP == nil {
		return l.reachabilityProber.probeUDP(ctx, addr)
	}
	overTCP := make(chan error, 1)
	go func() { overTCP <- probeTCP(ctx, addr) }()
	err := l.reachabilityProber.probeUDP(ctx, addr)
	if err == nil {
		cancel(nil)
	}
	if terr := <-overTCP; err != nil && terr != nil {
		return fmt.Errorf("%w; TCP port %d does not respond either: %w", err, addr.Port(), terr)
	}
	return nil
}
