package peerlink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// unresponsiveGracePeriod is how long an unresponsive connection has to deliver a packet before it is closed. It allows
// about three QUIC retransmissions, which start after two round trips and back off exponentially.
const unresponsiveGracePeriod = time.Second

// RoundTripHop sends a request to another node's hop handler and returns the head of its response.
//
// There are four possible outcomes:
//  1. A response. The worker accepted the request and runs it. Closing the body before its end
//     resets the exchange and cancels the handler.
//  2. A *perigee.HopError. If the worker rejected the request or was unreachable, nothing ran: either the request was
//     not sent completely, or it has a body and the worker never got the confirmation that it needs to start.
//     RefusedSilent means that the request was sent, but the connection closed or no reply came within
//     max(Config.MinAcceptTimeout, 3 round trips), so the worker may have run it. Use WithoutAcceptTimeout if there is no other node
//     to try.
//  3. A *StreamError. The exchange failed after the request was accepted.
//  4. The cause of r's context, or an error about r itself.
//
// The request body is read and closed only after the worker accepts. With "Expect: 100-continue", it is read only once
// the handler reads it. Earlier errors leave the body unread, so the request can be retried elsewhere. Informational
// responses go to Got1xxResponse of r's httptrace.ClientTrace. The context's deadline is propagated to the worker.
func (l *Link) RoundTripHop(id perigee.NodeID, r *http.Request) (*http.Response, error) {
	x, err := l.startForward(id, r)
	l.metrics.forwardedRequests[hopOutcomeLabel(r.Context(), err)].Inc()
	if err != nil {
		return nil, err
	}
	return x.readResponse(r)
}

func hopOutcomeLabel(ctx context.Context, err error) string {
	var he *perigee.HopError
	switch {
	case err == nil:
		return forwardOutcomeAccepted
	case errors.As(err, &he):
		return string(he.Code)
	case ctx.Err() != nil:
		return forwardOutcomeCanceled
	}
	return forwardOutcomeFailed
}

type (
	acceptCallbackKey  struct{}
	noAcceptTimeoutKey struct{}
)

// WithoutAcceptTimeout disables RoundTripHop's accept timeout, for requests that cannot fail over to another node. Like a
// reverse proxy with a single upstream, the call then waits until the context is done or the connection fails. A peer
// that is already dead is detected within max(Config.MinAcceptTimeout, 3 round trips) plus one second.
func WithoutAcceptTimeout(ctx context.Context) context.Context {
	return context.WithValue(ctx, noAcceptTimeoutKey{}, true)
}

// WithAcceptCallback makes RoundTripHop call f once, with the worker's load, when the worker accepts the request. This
// happens before the response headers arrive. f must not block.
func WithAcceptCallback(ctx context.Context, f func(perigee.Load)) context.Context {
	return context.WithValue(ctx, acceptCallbackKey{}, f)
}

// startForward sends the request's head and waits for the worker to accept it.
func (l *Link) startForward(id perigee.NodeID, r *http.Request) (*clientStream, error) {
	ctx := r.Context()
	flags := uint64(flagRequireAccept)
	if strings.EqualFold(r.Header.Get("Expect"), "100-continue") && hasBody(r) {
		flags |= flagExpectContinue
	}
	if hasBody(r) {
		flags |= flagRequireConfirm
	}
	head, err := newRequestHeader(r, flags)
	if err != nil {
		return nil, err
	}
	if err := l.waitUntilListening(ctx); err != nil {
		return nil, err
	}
	p := l.poolFor(poolKey{proto: protoPeer, node: id})
	var last error
	for range 3 { // a pooled connection may have died unnoticed
		c, err := l.getConn(ctx, p)
		if err != nil {
			return nil, unreachableError(ctx, id, err)
		}
		seen, sent, wait := c.packetsReceived(), time.Now(), max(l.cfg.MinAcceptTimeout, 3*c.rtt())
		x, err := startRequest(ctx, c, head, sent.Add(wait))
		switch {
		case err == nil:
			if ctx.Value(noAcceptTimeoutKey{}) != nil {
				l.clearDeadlineIfExpired(x, seen)
			}
			a, err := x.awaitAcceptOrRefusal(sent.Add(wait), wait)
			l.metrics.acceptLatency.Observe(time.Since(sent).Seconds())
			if isHandoverReset(toStreamError(err)) {
				c.retire()
				x.fail(err)
				last = toStreamError(err)
				continue
			}
			if err != nil {
				err = l.classifyAcceptFailure(ctx, x, id, seen, err)
				if he := (*perigee.HopError)(nil); flags&flagRequireConfirm != 0 && c.supportsConfirmFrame.Load() && errors.As(err, &he) && he.Code == perigee.RefusedSilent {
					he.Code, he.Err = perigee.RefusedUnreachable, cmp.Or(he.Err, errAcceptTimeout)
				}
				return nil, err
			}
			if a.refused {
				return nil, rejectionError(x, id, a)
			}
			if a.supportsConfirmFrame {
				c.supportsConfirmFrame.Store(true)
			}
			if f, ok := ctx.Value(acceptCallbackKey{}).(func(perigee.Load)); ok {
				f(a.workerLoad)
			}
			if flags&flagRequireConfirm != 0 {
				x.sendConfirm()
			}
			if x.deferUpload(r); flags&flagExpectContinue == 0 || !a.supportsExpectContinue {
				x.startUpload()
			}
			return x, nil
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, os.ErrDeadlineExceeded):
			l.retireIfSilent(c, seen)
			return nil, &perigee.HopError{Node: id, Code: perigee.RefusedSilent, Err: errors.New("timed out sending the request")}
		case errors.As(err, new(*quic.StreamLimitReachedError)):
			return nil, &perigee.HopError{Node: id, Code: perigee.RefusedOverloaded, Err: err}
		case isHandoverReset(toStreamError(err)):
			c.retire()
		case isConnErr(err), errors.Is(err, errConnBlocked): // quic-go fails streams before it marks the connection as closed
			c.retired.Store(true)
		default:
			return nil, unreachableError(ctx, id, toStreamError(err))
		}
		last = toStreamError(err)
	}
	return nil, unreachableError(ctx, id, fmt.Errorf("connections keep closing immediately after opening: %w", last))
}

var errAcceptTimeout = errors.New("timed out waiting for the node to accept the request")

func unreachableError(ctx context.Context, id perigee.NodeID, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return &perigee.HopError{Node: id, Code: perigee.RefusedUnreachable, Err: err}
}

// rejectionError closes an exchange that the worker rejected and returns the HopError.
func rejectionError(x *clientStream, id perigee.NodeID, a acceptDecision) error {
	x.frames.release()
	x.abort(ResetNone)
	he := &perigee.HopError{Node: id, Limit: a.exhaustedLimit}
	if a.workerLoad != (perigee.Load{}) {
		he.Load = &a.workerLoad
	}
	var known bool
	if he.Code, known = resetToRefuseCode(a.refusalCode); !known { // unknown code from a newer release
		he.Code, he.Err = perigee.RefusedOverloaded, &StreamError{Code: a.refusalCode, Remote: true}
	}
	return he
}

// clearDeadlineIfExpired clears the stream's deadline if it expires before the worker replies. The exchange then lasts
// until its context is done or the connection closes.
func (l *Link) clearDeadlineIfExpired(x *clientStream, seen uint64) {
	if _, err := x.frames.br.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
		return
	}
	l.retireIfSilent(x.conn, seen)
	_ = x.stream.SetDeadline(time.Time{}) // never fails
}

// classifyAcceptFailure closes an exchange that the worker neither accepted nor rejected, and classifies the error.
func (l *Link) classifyAcceptFailure(ctx context.Context, x *clientStream, id perigee.NodeID, seen uint64, err error) error {
	err = x.fail(err)
	if ctx.Err() != nil {
		return err
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		l.retireIfSilent(x.conn, seen)
		return &perigee.HopError{Node: id, Code: perigee.RefusedSilent}
	}
	var se *StreamError
	if !errors.As(err, &se) {
		return err
	}
	if code, ok := resetToRefuseCode(se.Code); ok {
		return &perigee.HopError{Node: id, Code: code}
	}
	headRefused := se.Remote && (se.Code == ResetProtocol || se.Code == ResetVersion || se.Code == ResetTimeout)
	switch {
	case headRefused, errors.Is(err, ErrIdentityRefused): // the request never reached a handler
		return &perigee.HopError{Node: id, Code: perigee.RefusedUnreachable, Err: se}
	case se.Code == ResetLost:
		return &perigee.HopError{Node: id, Code: perigee.RefusedSilent, Err: se}
	}
	return err
}

// retireIfSilent retires a connection whose received packet count still equals seen, so that the next request redials.
// If no packet arrives within unresponsiveGracePeriod, the connection is closed and its other requests fail well before
// the idle timeout. A worker that is merely slow still acknowledges packets and keeps its connection.
func (l *Link) retireIfSilent(c *conn, seen uint64) {
	if c.packetsReceived() != seen || !c.retire() {
		return
	}
	l.log.Info("peer is unresponsive", "peer", string(c.claims.ID))
	l.closeIfSilent(c, seen, unresponsiveGracePeriod)
}

// closeIfSilent closes the connection after a delay if its received packet count still equals seen.
func (l *Link) closeIfSilent(c *conn, seen uint64, after time.Duration) {
	l.spawn(func() {
		grace := time.NewTimer(after)
		defer grace.Stop()
		select {
		case <-grace.C:
			if c.packetsReceived() == seen {
				c.close(closeCodeUnresponsive, "the peer stopped sending packets")
			}
		case <-c.quicConn.Context().Done():
		}
	})
}
