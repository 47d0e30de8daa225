package worker

import (
	"net/http"

	"github.com/perigee-edge/perigee/edgeproxy"
)

const closedPathMessage = "Only a trigger may request this path. The function's owner can run it with `perigee trigger test`, " +
	"or give the trigger another path in perigee.toml."

// passJobGate returns the request to run. It answers one that would run the code of a trigger and does not come from one, and
// then returns nil. The worker decides, because every way into a function passes it, and only it knows the revision and its files.
//
//go:noinline
func (l *Local) passJobGate(h *localRevision, w http.ResponseWriter, r *http.Request) *http.Request {
	gate := &h.transports.jobGate
	if gate.IsOpen() || r.Header.Get(edgeproxy.HeaderTrigger) != "" {
		return r
	}

	asked := stripRoutePrefix(&h.rev.Manifest, l.replicator.cfg.Gossip.View().Desired, r)
	switch {
	case gate.Refuses(asked) && !h.servesFile(asked):
		signalAccepted(w)
		http.Error(w, closedPathMessage, http.StatusForbidden)
		return nil
	case gate.RefusesBody(asked) && r.Header.Get("Upgrade") == "": // the function never gets the body of a handshake
		r = r.Clone(r.Context())
		r.Body, r.ContentLength = http.NoBody, 0
		r.Header.Del("Content-Length")
	}
	return r
}
