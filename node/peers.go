package node

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/ops/access"
	"github.com/perigee-edge/perigee/internal/ops/adminapi"
	"github.com/perigee-edge/perigee/node/control"
	"github.com/perigee-edge/perigee/node/deploy"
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

// fetchFromPeer sends a GET request to a peer over the control connection and returns the response body.
func (n *Node) fetchFromPeer(ctx context.Context, id perigee.NodeID, path string) ([]byte, error) {
	return control.Fetch(ctx, n.meshLink.Control(id), path)
}

// trackPendingWrite tracks the requests to h as pending writes, which an upgrade cancels.
func (n *Node) trackPendingWrite(h http.Handler) http.Handler {
	return n.pendingWrites.Handler(h, func(w http.ResponseWriter, _ *http.Request) {
		adminapi.WriteError(w, http.StatusServiceUnavailable, control.ErrRestarts)
	})
}

// checkPeerKey rejects a node whose ID is bound to a different key. If id is "", the caller is a user, who is rejected if
// the key was revoked.
func (n *Node) checkPeerKey(id perigee.NodeID, key ed25519.PublicKey) error {
	if id == "" {
		if n.gossip.KeyEnded(key) {
			return access.UnknownKeyError(record.KeyIDOf(key))
		}
		return nil
	}
	if bound := n.gossip.NameKey(id); bound != nil && !bound.Equal(key) {
		return fmt.Errorf("the name of node %s belongs to another key: join again as another node", id)
	}
	return nil
}

// requireMember restricts h to nodes that have a signed membership record. A certificate is not enough, because a
// removed signer can still issue certificates. Paths under exemptPrefix are exempt so that the membership record
// itself can be delivered.
func (n *Node) requireMember(exemptPrefix string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := control.PeerOf(r)
		member := func() bool { return n.gossip.Member(c.ID) }
		exempt := exemptPrefix != "" && strings.HasPrefix(r.URL.Path, exemptPrefix)
		if !member() && !exempt && !control.Await(r.Context(), n.gossip, deploy.AuthorWait, member) {
			http.Error(w, fmt.Sprintf("node %s has no membership record in this cluster: join with a token", c.ID), http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// relayCapablePeers returns the other members that can relay and accept relayed packets, and whether each is running.
func (n *Node) relayCapablePeers() map[perigee.NodeID]bool {
	v, members := n.View(), map[perigee.NodeID]bool{}
	for id, p := range v.Observed.Nodes {
		canRelay := id != n.ID() && feature.Supports(p, feature.Relays)
		if canRelay && !v.Desired.Revoked[id] && n.gossip.Member(id) {
			members[id] = control.Askable(p) == nil
		}
	}
	return members
}

// peerIsDown reports whether a node has been declared dead or has left.
func (n *Node) peerIsDown(id perigee.NodeID) bool {
	p := n.View().Observed.Nodes[id]
	return p != nil && (p.State == perigee.NodeDead || p.State == perigee.NodeLeft)
}

// relayRegion returns the region of the node that relays a peer's response, or "".
func (n *Node) relayRegion(resp *http.Response) perigee.Region {
	if id := n.meshLink.RelayOf(resp); id != "" {
		if p := n.View().Observed.Nodes[id]; p != nil {
			return p.Region
		}
	}
	return ""
}
