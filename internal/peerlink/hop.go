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

// suspectGrace is how long an unresponsive connection has to deliver a packet before it is closed. It allows about
// three QUIC retransmissions, which start after two round trips and back off exponentially.
const suspectGrace = time.Second

// RoundTripHop sends a request to another node's hop handler and returns the head of its response.
//
// There are four possible outcomes:
//  1. A response. The worker accepted the request and runs it. Closing the body before its end
//     resets the exchange and cancels the handler.
//  2. A *perigee.HopError. If the worker rejected the request or was unreachable, nothing ran: either the request was
//     not sent completely, or it has a body and the worker never got the confirmation that it needs to start.
//     RefusedSilent means that the request was sent, but the connection closed or no reply came within
//     max(Config.AcceptFloor, 3 round trips), so the worker may have run it. Use WithPatience if there is no other node
//     to try.
//  3. A *StreamError. The exchange failed after the request was accepted.
//  4. The cause of r's context, or an error about r itself.
//
// The request body is read and closed only after the worker accepts. With "Expect: 100-continue", it is read only once
// the handler reads it. Earlier errors leave the body unread, so the request can be retried elsewhere. Informational
// responses go to Got1xxResponse of r's httptrace.ClientTrace. The context's deadline is propagated to the worker.
func (l *Link) RoundTripHop(id perigee.NodeID, r *http.Request) (*http.Response, error) {
	x, err := l.startHop(id, r)
	l.met.hops[outcomeOf(r.Context(), err)].Inc()
	if err != nil {
		return nil, err
	}
	return x.response(r)
}

func outcomeOf(ctx context.Context, err error) string {
	var he *perigee.HopError
	switch {
	case err == nil:
		return hopAccepted
	case errors.As(err, &he):
		return string(he.Code)
	case ctx.Err() != nil:
		return hopCanceled
	}
	return hopFailed
}

type (
	acceptedKey struct{}
	patientKey  struct{}
)

// WithPatience disables RoundTripHop's accept timeout, for requests that cannot fail over to another node. Like a
// reverse proxy with a single upstream, the call then waits until the context is done or the connection fails. A peer
// that is already dead is detected within max(Config.AcceptFloor, 3 round trips) plus one second.
func WithPatience(ctx context.Context) context.Context {
	return context.WithValue(ctx, patientKey{}, true)
}

// WithAccepted makes RoundTripHop call f once, with the worker's load, when the worker accepts the request. This
// happens before the response headers arrive. f must not block.
func WithAccepted(ctx context.Context, f func(perigee.Load)) context.Context {
	return context.WithValue(ctx, acceptedKey{}, f)
}

// startHop sends the request's head and waits for the worker to accept it.
func (l *Link) startHop(id perigee.NodeID, r *http.Request) (*exchange, error) {
	ctx := r.Context()
	flags := uint64(flagAnswerFirst)
	if strings.EqualFold(r.Header.Get("Expect"), "100-continue") && hasBody(r) {
		flags |= flagHold
	}
	if hasBody(r) {
		flags |= flagConfirm
	}
	head, err := newRequestHead(r, flags)
	if err != nil {
		return nil, err
	}
	if err := l.ready(ctx); err != nil {
		return nil, err
	}
	p := l.pool(poolKey{proto: protoPeer, node: id})
	var last error
	for range 3 { // a pooled connection may have died unnoticed
		c, err := l.get(ctx, p)
		if err != nil {
			return nil, unreachable(ctx, id, err)
		}
		seen, sent, wait := c.packets(), time.Now(), max(l.cfg.AcceptFloor, 3*c.rtt())
		x, err := startExchange(ctx, c, head, sent.Add(wait))
		switch {
		case err == nil:
			if ctx.Value(patientKey{}) != nil {
				l.waitWithoutDeadline(x, seen)
			}
			a, err := x.answer(sent.Add(wait), wait)
			l.met.accept.Observe(time.Since(sent).Seconds())
			if isMoved(streamErr(err)) {
				c.retire()
				x.fail(err)
				last = streamErr(err)
				continue
			}
			if err != nil {
				err = l.failUnanswered(ctx, x, id, seen, err)
				if he := (*perigee.HopError)(nil); flags&flagConfirm != 0 && c.waits.Load() && errors.As(err, &he) && he.Code == perigee.RefusedSilent {
					he.Code, he.Err = perigee.RefusedUnreachable, cmp.Or(he.Err, errAcceptTimeout)
				}
				return nil, err
			}
			if a.refused {
				return nil, refusal(x, id, a)
			}
			if a.waits {
				c.waits.Store(true)
			}
			if f, ok := ctx.Value(acceptedKey{}).(func(perigee.Load)); ok {
				f(a.load)
			}
			if flags&flagConfirm != 0 {
				x.sendConfirm()
			}
			if x.hold(r); flags&flagHold == 0 || !a.holds {
				x.startUpload()
			}
			return x, nil
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, os.ErrDeadlineExceeded):
			l.suspect(c, seen)
			return nil, &perigee.HopError{Node: id, Code: perigee.RefusedSilent, Err: errors.New("timed out sending the request")}
		case errors.As(err, new(*quic.StreamLimitReachedError)):
			return nil, &perigee.HopError{Node: id, Code: perigee.RefusedOverloaded, Err: err}
		case isMoved(streamErr(err)):
			c.retire()
		case !isConnErr(err):
			return nil, unreachable(ctx, id, streamErr(err))
		}
		last = streamErr(err)
	}
	return nil, unreachable(ctx, id, fmt.Errorf("connections keep closing immediately after opening: %w", last))
}

var errAcceptTimeout = errors.New("timed out waiting for the node to accept the request")

func unreachable(ctx context.Context, id perigee.NodeID, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return &perigee.HopError{Node: id, Code: perigee.RefusedUnreachable, Err: err}
}

// refusal closes an exchange that the worker rejected and returns the HopError.
func refusal(x *exchange, id perigee.NodeID, a answer) error {
	x.fr.release()
	x.abort(ResetNone)
	he := &perigee.HopError{Node: id, Limit: a.limit}
	if a.load != (perigee.Load{}) {
		he.Load = &a.load
	}
	var known bool
	if he.Code, known = refuseCode(a.code); !known { // unknown code from a newer release
		he.Code, he.Err = perigee.RefusedOverloaded, &StreamError{Code: a.code, Remote: true}
	}
	return he
}

// waitWithoutDeadline clears the stream's deadline if it expires before the worker replies. The exchange then lasts
// until its context is done or the connection closes.
func (l *Link) waitWithoutDeadline(x *exchange, seen uint64) {
	if _, err := x.fr.br.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
		return
	}
	l.suspect(x.conn, seen)
	_ = x.st.SetDeadline(time.Time{}) // never fails
}

// failUnanswered closes an exchange that the worker neither accepted nor rejected, and classifies the error.
func (l *Link) failUnanswered(ctx context.Context, x *exchange, id perigee.NodeID, seen uint64, err error) error {
	err = x.fail(err)
	if ctx.Err() != nil {
		return err
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		l.suspect(x.conn, seen)
		return &perigee.HopError{Node: id, Code: perigee.RefusedSilent}
	}
	var se *StreamError
	if !errors.As(err, &se) {
		return err
	}
	if code, ok := refuseCode(se.Code); ok {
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

// suspect retires a connection whose received packet count still equals seen, so that the next request redials. If no
// packet arrives within suspectGrace, the connection is closed and its other requests fail well before the idle
// timeout. A worker that is merely slow still acknowledges packets and keeps its connection.
func (l *Link) suspect(c *conn, seen uint64) {
	if c.packets() != seen || !c.retire() {
		return
	}
	l.log.Info("peer is unresponsive", "peer", string(c.claims.ID))
	l.closeIfSilent(c, seen, suspectGrace)
}

// closeIfSilent closes the connection after a delay if its received packet count still equals seen.
func (l *Link) closeIfSilent(c *conn, seen uint64, after time.Duration) {
	l.spawn(func() {
		grace := time.NewTimer(after)
		defer grace.Stop()
		select {
		case <-grace.C:
			if c.packets() == seen {
				c.close(closeSuspected, "no packet arrived")
			}
		case <-c.q.Context().Done():
		}
	})
}
