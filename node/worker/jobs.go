package worker

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
)

const closedPathMessage = "Only a trigger may request this path. The function's owner can run it with `perigee trigger test`, " +
	"or give the trigger another path in perigee.toml."

// refusesJob answers a request that would run the code of a trigger, and does not come from one. The worker decides, because
// every way into a function passes it, and only it knows the revision and its files.
//
//go:noinline
func (l *Local) refusesJob(h *localRevision, w http.ResponseWriter, r *http.Request) bool {
	gate := &h.transports.jobGate
	if gate.IsOpen() || r.Header.Get(edgeproxy.HeaderTrigger) != "" {
		return false
	}

	asked := stripRoutePrefix(&h.rev.Manifest, l.replicator.gossip.View().Desired, r)
	if !gate.Refuses(asked) || h.servesFile(asked) {
		return false
	}
	signalAccepted(w)
	http.Error(w, closedPathMessage, http.StatusForbidden)
	return true
}

var errNodeStopping = errors.New("the node is stopping")

// invokeJob runs the request of a trigger that may wait for jobs.MaxWait. A node that stops allows it only the default timeout,
// and then refuses it, so that it is repeated without counting as a failure.
//
//go:noinline
func (l *Local) invokeJob(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (edgeproxy.Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	overdue := time.AfterFunc(time.Duration(perigee.DefaultTimeout), func() {
		select {
		case <-l.replicator.servingCtx.Done():
			cancel(errNodeStopping)
		case <-ctx.Done():
		}
	})
	defer overdue.Stop()

	res, err := l.invoke(ctx, fn, rev, w, r, nil)
	if err != nil && errors.Is(context.Cause(ctx), errNodeStopping) {
		err = &perigee.HopError{Node: l.replicator.self().ID, Code: perigee.RefusedDraining}
	}
	return res, err
}
