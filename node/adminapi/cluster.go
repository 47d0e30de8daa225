package adminapi

import (
	"context"
	"net/http"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Cluster describes the cluster, its nodes and its tokens, and drains or upgrades this node.
type Cluster struct {
	*Member

	Monitor *monitor.Monitor
	Link    *peerlink.Link
	Drain   func(context.Context)
	Upgrade func(ctx context.Context, program string) error
}

// serveStatus contacts other nodes only on request, because most commands begin by fetching the status.
func (api *Cluster) serveStatus(r *http.Request) (any, error) {
	if r.URL.Query().Get("cluster") != "" {
		return api.Monitor.ClusterStatus(r.Context(), access.CallerKey(r)), nil
	}
	return api.Monitor.Status(access.CallerKey(r)), nil
}

func (api *Cluster) serveHints(r *http.Request) (any, error) {
	return api.Monitor.Hints(r.Context(), r.PathValue("function")), nil
}

func (api *Cluster) nodeStatuses() []admin.NodeStatus {
	out, relays := []admin.NodeStatus{}, map[perigee.NodeID]perigee.NodeID{}
	for _, d := range api.Link.Detours() {
		relays[d.Peer] = d.Relay
	}
	for _, p := range api.Gossip.Members() {
		s := admin.NodeStatus{Peer: *p.Peer, Self: p.ID == api.ID()}
		if peercall.Askable(p.Peer) != nil {
			s.Seen = p.Seen
		}
		if rtt, ok := api.Link.RTT(p.ID); ok {
			s.RTT = perigee.Duration(rtt)
		}
		if !s.Self {
			s.Over, s.Relay = api.Link.TransportTo(p.ID), relays[p.ID]
		}
		out = append(out, s)
	}
	return out
}

func (api *Cluster) tokenStatuses() []admin.TokenStatus {
	out := []admin.TokenStatus{}
	for _, t := range api.Gossip.Tokens() {
		s := admin.TokenStatus{
			ID:      record.KeyIDOf(t.Token.Public),
			Kind:    t.Token.Kind,
			Region:  t.Token.Region,
			Signer:  t.Token.Signer,
			Roles:   t.Token.Roles,
			Expires: t.Token.ExpiresAt(),
			Revoked: t.Revoked || (t.Former && t.Redeemed == nil),
			Scope:   t.Token.Scope,
			UsedAt:  t.UsedAt,
		}
		if t.Redeemed == nil {
			s.Name = api.Gossip.KeyName(s.ID)
		} else {
			s.Redeemed = string(t.Redeemed.Node)
			if s.Redeemed == "" {
				key := record.KeyIDOf(t.Redeemed.Public)
				_, good := api.Gossip.Person(key)
				s.Redeemed, s.KeyRevoked, s.Name = string(key), !good, api.Gossip.KeyName(key)
			}
		}
		out = append(out, s)
	}
	slices.SortStableFunc(out, func(a, b admin.TokenStatus) int { return a.Expires.Compare(b.Expires) })
	return out
}

func (api *Cluster) serveDrain(r *http.Request) (any, error) {
	api.Drain(r.Context())
	return struct{}{}, nil
}

// serveUpgrade is restricted to the admin socket, because choosing the program to run gives full control of the
// machine.
func (api *Cluster) serveUpgrade(r *http.Request) (any, error) {
	return struct{}{}, api.Upgrade(r.Context(), r.URL.Query().Get("program"))
}
