package process

import (
	"context"
	"io"
	"net/http"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/sys/flow"
)

// An instance with an Attribution may read under a lease, and reuse a proof of leadership. This file covers the inputs and outputs
// that Spec.Outbound does not see.

// leasesOfSocket returns the reads for which the node delays the frames of an outbound WebSocket. opener may be nil.
func (a *attribution) leasesOfSocket(opener *run) *scope.Leases {
	if opener != nil { // it may pass the socket on to its client, whose messages the process does not hold
		return opener.scope.Leases
	}
	return a.leases.NewPart() // only a failed proof stops the frames
}

// serveProofs responds once a run may send a message on an outbound WebSocket (workerd/host/outbox.js).
func (a *attribution) serveProofs(w http.ResponseWriter, r *http.Request, token string) {
	reads := &a.leases
	if q := a.hold(token); q != nil {
		defer q.release()
		reads = q.scope.Leases
	}

	if err := a.awaitLeases(r.Context(), reads); err != nil {
		failCall(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// awaitLeases must precede each output that may change data.
func (a *attribution) awaitLeases(ctx context.Context, reads *scope.Leases) error {
	if !reads.Unproved() {
		return nil
	}
	defer a.retireIfOutdated()
	return (&scope.Scope{Leases: reads}).AwaitLeases(ctx)
}

// retireIfOutdated replaces a process whose memory may hold an outdated value, because it can never write again.
func (a *attribution) retireIfOutdated() {
	if a.leases.Err() != nil {
		a.instance.pool.retire(a.instance, stopUnloaded)
	}
}

// beforeResponse must precede the header and each part of the body.
func (q *run) beforeResponse(ctx context.Context) error {
	if q == nil || !q.causesWrites {
		return nil
	}
	return q.owner.awaitLeases(ctx, q.scope.Leases)
}

// beforeCall ends the run's proof of leadership if the process has received something for another request.
func (q *run) beforeCall() {
	a := q.owner
	a.mu.Lock()
	defer a.mu.Unlock()

	hasSockets, inputs := a.sockets.Load() > 0, a.inputs.Load()
	if hasSockets || inputs != q.knownInputs {
		q.knownInputs = inputs
		q.scope.NoteInput()
	}
}

// noteAnswer counts a part of a call's response as an input of all runs but the caller, which may be nil. For that one,
// Spec.Outbound decides.
func (a *attribution) noteAnswer(caller *run) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.inputs.Add(1)
	if caller != nil {
		caller.knownInputs++
	}
}

// watchConnection wraps both directions of a connection that the process has opened. a may be nil.
func (a *attribution) watchConnection(ctx context.Context, sent, received io.Reader) (_, _ io.Reader) {
	if a == nil {
		return sent, received
	}
	return a.asOutput(ctx, sent, &a.leases), a.asInput(received)
}

func (a *attribution) asOutput(ctx context.Context, r io.Reader, reads *scope.Leases) io.Reader {
	return flow.CheckedReader(r, func() error { return a.awaitLeases(ctx, reads) })
}

func (a *attribution) asInput(r io.Reader) io.Reader {
	return flow.CheckedReader(r, func() error {
		a.inputs.Add(1)
		return nil
	})
}
