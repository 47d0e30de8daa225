package worker

import (
	"net/http"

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
