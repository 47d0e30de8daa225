package peerlink

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quic-go/quic-go"
)

// transportKind is the transport underlying a QUIC connection.
type transportKind string

const (
	overUDP transportKind = "udp"
	overTCP transportKind = "tcp"
)

// dialFunc dials over one transport.
type dialFunc func(context.Context) (*quic.Conn, error)

// raceTransports dials over the first transport, and also over the second once the first fails or headStart elapses. It
// returns the first connection established and closes the other. A rejection ends the race immediately, because it
// would be the same on both transports.
func raceTransports(ctx context.Context, first, second transportKind, attempts map[transportKind]dialFunc, headStart time.Duration) (*quic.Conn, transportKind, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type result struct {
		on  transportKind
		q   *quic.Conn
		err error
	}
	results := make(chan result, len(attempts))
	try := func(on transportKind) {
		go func() {
			q, err := attempts[on](ctx)
			results <- result{on, q, err}
		}()
	}

	try(first)
	running := 1
	late := time.NewTimer(headStart)
	defer late.Stop()

	// The loop also waits for the loser, so that its connection is not left open.
	var won result
	failed := map[transportKind]error{}
	for begun := false; running > 0; {
		select {
		case <-late.C:
		case r := <-results:
			running--
			switch {
			case r.err == nil && won.q == nil:
				won = r
			case r.err == nil:
				_ = r.q.CloseWithError(closeCodeUnused, "this connection is not needed because the other transport (UDP or TCP) connected first")
			default:
				failed[r.on] = r.err
			}
			if won.q != nil || isHandshakeRejection(r.err) {
				cancel()
				begun = true // the race is decided, so the second dial must not start
			}
		}
		if !begun {
			begun = true
			running++
			try(second)
		}
	}

	if won.q != nil {
		return won.q, won.on, nil
	}
	for _, err := range failed {
		if isHandshakeRejection(err) {
			return nil, "", err
		}
	}
	if failed[overTCP] == nil {
		return nil, "", failed[overUDP]
	}
	return nil, "", fmt.Errorf("%w; connecting over TCP also failed: %w", failed[overUDP], failed[overTCP])
}

// isHandshakeRejection reports whether a dial failed because one side rejected the other, as opposed to a network
// failure.
func isHandshakeRejection(err error) bool {
	var te *quic.TransportError
	var ae *quic.ApplicationError
	return errors.As(err, &te) || errors.As(err, &ae)
}
