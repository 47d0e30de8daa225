package node

import (
	"context"
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/control"
)

// peerAddrsFunc returns a function that lists the last known peer addresses, starting with the nodes that have the given role.
func (n *Node) peerAddrsFunc(first perigee.Role) func() []string {
	return func() (addrs []string) {
		for _, a := range n.gossip.Addrs(first) {
			addrs = append(addrs, a.String())
		}
		return addrs
	}
}

// lookupPeer looks up a node in the View. The error distinguishes a member that is down from an unknown ID.
func (n *Node) lookupPeer(v *perigee.View, id perigee.NodeID) (*perigee.Peer, error) {
	if p := v.Observed.Nodes[id]; p != nil {
		return p, nil
	}
	for _, m := range n.gossip.Members() {
		if m.ID == id {
			return nil, fmt.Errorf("%s is %s", id, m.State)
		}
	}
	return nil, fmt.Errorf("there is no node %q: `perigee node ls` lists them", id)
}

// fetchFromPeer sends a GET request to a peer over the control connection and returns the response body.
func (n *Node) fetchFromPeer(ctx context.Context, id perigee.NodeID, path string) ([]byte, error) {
	return control.Fetch(ctx, n.meshLink.Control(id), path)
}

// trackPendingWrite tracks the requests to h as pending writes, which an upgrade cancels.
func (n *Node) trackPendingWrite(h http.Handler) http.Handler {
	return n.pendingWrites.Handler(h, func(w http.ResponseWriter, _ *http.Request) {
		writeJSONError(w, http.StatusServiceUnavailable, control.ErrRestarts)
	})
}
