package conn

import (
	"context"
	"errors"
	"net/netip"
	"sync"

	"github.com/quic-go/quic-go"
)

// Limits on concurrent QUIC handshakes. A single packet can start one, and it then holds about 50 KiB until it
// completes or times out.
const (
	maxUnvalidatedHandshakes          = 128 // limit for unvalidated client addresses; above it, clients get a QUIC Retry packet
	maxUnvalidatedHandshakesPerClient = 32  // limit per unvalidated source address, which may be spoofed
	maxValidatedHandshakes            = 512 // limit for validated client addresses; above it, clients are rejected
	maxValidatedHandshakesPerClient   = 64
)

var errTooManyHandshakes = errors.New("too many handshakes in progress")

// Handshakes counts the QUIC handshakes in progress on one socket. Validated and unvalidated addresses have separate
// limits, so spoofed packets cannot crowd out real clients. It is safe for concurrent use.
type Handshakes struct {
	Unproven, Proven *Limiter
}

// NewHandshakes returns the handshake counters for one UDP socket.
func NewHandshakes() *Handshakes {
	return &Handshakes{NewLimiter(maxUnvalidatedHandshakes, maxUnvalidatedHandshakesPerClient), NewLimiter(maxValidatedHandshakes, maxValidatedHandshakesPerClient)}
}

// Crowded reports whether a client must prove its address before another handshake begins.
func (h *Handshakes) Crowded(client netip.Addr) bool { return !h.Unproven.Room(ClientOf(client)) }

// UnderWay reports whether any handshake is in progress.
func (h *Handshakes) UnderWay() bool { return !h.Unproven.Empty() || !h.Proven.Empty() }

type handshakeKey struct{}

// Begin counts a handshake until the returned context is canceled or passed to Finished.
func (h *Handshakes) Begin(ctx context.Context, client *quic.ClientInfo) (context.Context, error) {
	kind, host := h.Unproven, ClientOf(AddrOf(client.RemoteAddr))
	if client.AddrVerified {
		kind = h.Proven
	}
	if !kind.Enter() {
		return nil, errTooManyHandshakes
	}
	if !kind.EnterClient(host) {
		kind.Leave()
		return nil, errTooManyHandshakes
	}
	over := sync.OnceFunc(func() {
		kind.LeaveClient(host)
		kind.Leave()
	})
	context.AfterFunc(ctx, over)
	return context.WithValue(ctx, handshakeKey{}, over), nil
}

// Finished marks the handshake of the connection with this context as complete.
func (h *Handshakes) Finished(ctx context.Context) { ctx.Value(handshakeKey{}).(func())() }
