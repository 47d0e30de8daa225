package node

import (
	"context"
	"errors"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/ops/traffic"
)

// initTraffic sets up the recording of requests, with its metrics and control routes.
func (n *Node) initTraffic(mux *http.ServeMux) {
	recorder := traffic.NewRecorder()
	n.observeRequest, n.observeEvent = recorder.Observe, recorder.ObserveEvent
	n.metricsRegistry.MustRegister(recorder.Collector(n.Claims().Region))
	n.traffic = traffic.New(traffic.Config{
		Self: n.Claims(), Recorder: recorder, Dir: n.cfg.Dir.Path("traffic"), View: n.View, Members: n.gossip.Members,
		Control: n.meshLink.Control, KeyOf: callerKeyID, Access: n.trafficAccessCheck, Upgrading: n.upgrade.overlapsPredecessor, Logger: n.log,
	})
	n.traffic.Handle(mux)
}

// callerKeyID returns the key of the user who made an admin request, or "" for the admin socket.
func callerKeyID(r *http.Request) perigee.KeyID {
	if pub, remote := peerlink.AdminKeyFrom(r.Context()); remote {
		return record.KeyIDOf(pub)
	}
	return ""
}

var errUnroutedNeedsOperator = errors.New("only operators may see requests that matched no function")

// trafficAccessCheck returns a check of whether a key may see the requests of a function.
func (n *Node) trafficAccessCheck(ctx context.Context, key perigee.KeyID) (func(function string) error, error) {
	if !n.awaitUserKey(ctx, key) {
		return nil, unknownKeyError(key)
	}
	p, _ := n.gossip.Person(key)
	check := n.keyAccessCheck(key)
	return func(function string) error {
		if function == "" && p.Role != record.TokenOperator {
			return errUnroutedNeedsOperator
		}
		return check(function)
	}, nil
}
