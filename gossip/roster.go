package gossip

import (
	"cmp"
	"crypto/ed25519"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Member is a node that joined the cluster and has not been removed. It may be dead.
type Member struct {
	// Peer is the node's entry in the View. For a node missing from the View, it holds only the claims, the last known
	// address and a state: dead, left, or suspect if it may still be discovered.
	*perigee.Peer
	Seen time.Time // when this node last saw the member alive; zero if never
}

// memberRoster is the member list derived from token redemptions.
type memberRoster struct {
	auth  *authState // the authorization state from which the list was built
	nodes map[perigee.NodeID]rosterEntry
}

// rosterEntry describes a member using its join token or, for the founding node, its certificate.
type rosterEntry struct {
	claims   perigee.NodeClaims
	joinedAt time.Time
}

// newMemberRoster lists the nodes admitted by effective redemptions. It also lists their signers, because the founding
// node has no token.
func newMemberRoster(a *authState) *memberRoster {
	r := &memberRoster{auth: a, nodes: map[perigee.NodeID]rosterEntry{}}
	for _, st := range a.tokens {
		e := st.redemption
		if e == nil || e.rec.Epoch != a.epoch { // nodes that joined before a restore are no longer members
			continue
		}
		if _, ok := r.nodes[e.signer.ID]; !ok && a.isActiveMember(e.signer.ID, e.signerKey) {
			r.nodes[e.signer.ID] = rosterEntry{claims: *e.signer}
		}
		if body := e.body.(*record.Redeem); body.Node != "" && a.isActiveMember(body.Node, body.Public) {
			t := st.token
			r.nodes[body.Node] = rosterEntry{perigee.NodeClaims{
				ID:     body.Node,
				Region: t.Region,
				Zone:   t.Zone,
				Labels: t.Labels,
				Roles:  t.Roles,
			}, e.rec.HLC.Time()}
		}
	}
	return r
}

// isActiveMember reports whether a node is a member and has not been revoked.
func (a *authState) isActiveMember(id perigee.NodeID, key ed25519.PublicKey) bool {
	return a.isMember(id, key) && !a.nodeRevoked(id, key)
}

func (g *Gossip) roster() map[perigee.NodeID]rosterEntry {
	auth := g.currentState.Load().auth
	r := g.cachedRoster.Load()
	if r == nil || r.auth != auth {
		r = newMemberRoster(auth)
		g.cachedRoster.Store(r)
	}
	return r.nodes
}

// Members returns all members, including this node, sorted by name.
func (g *Gossip) Members() []Member {
	now, view := time.Now(), g.View()
	settled := g.knownPeers.discoveryDone(now)
	byID := map[perigee.NodeID]Member{}
	for id, j := range g.roster() {
		at := g.knownPeers.get(id)
		state := at.state
		switch {
		case state != "" && state != perigee.NodeAlive:
		case settled && now.Sub(j.joinedAt) > peerDiscoveryTimeout:
			state = perigee.NodeDead
		default:
			state = perigee.NodeSuspect
		}
		byID[id] = Member{&perigee.Peer{
			NodeClaims: j.claims,
			Row:        perigee.Row{Node: id, Addr: at.addr},
			State:      state,
		}, at.lastSeen}
	}
	for id, p := range view.Observed.Nodes {
		if view.Desired.Revoked[id] {
			continue
		}
		seen := g.knownPeers.get(id).lastSeen
		if p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect {
			seen = now
		}
		byID[id] = Member{p, seen}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
}

// Addrs returns the known addresses of other nodes: members with the given role first, each group ordered by most
// recently seen, and then all other addresses. A removed node, or one with an expired certificate, uses them to contact
// the cluster.
func (g *Gossip) Addrs(first perigee.Role) (addrs []netip.AddrPort) {
	members := g.Members()
	rank := func(m Member) int {
		if m.HasRole(first) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(members, func(a, b Member) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), b.Seen.Compare(a.Seen)) })
	add := func(a netip.AddrPort) {
		if a.IsValid() && a != g.conf.Advertise && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	for _, m := range members {
		if m.ID != g.self {
			add(m.Addr)
		}
	}
	for _, a := range g.unconnectedAddrs() {
		add(a)
	}
	return addrs
}
