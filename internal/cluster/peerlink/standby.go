package peerlink

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// A quiet function's requests can be hours apart, and a handshake would add a round trip to each of them. So one
// connection for requests to each recently used peer outlasts Config.UnusedTimeout.

const (
	standbyTimeout = 24 * time.Hour
	// maxStandbyPeers bounds the keep-alive packets that a node sends for unused connections.
	maxStandbyPeers = 64
)

// standbyConns returns the connections that may be unused for standbyTimeout. The dialer chooses among its own, so all
// inbound ones qualify. A relayed connection does not, because it would keep a third node busy.
func standbyConns(conns []*conn) map[*conn]bool {
	type use struct {
		conn *conn
		at   int64 // a copy, because lastUse can change during the sort
	}
	standby := map[*conn]bool{}
	var dialed []use
	for _, c := range conns {
		carriesDirectHops := c.proto == protoPeer && !c.relayed
		switch {
		case !carriesDirectHops || !c.alive() || c.spare.Load():
		case c.outbound:
			dialed = append(dialed, use{c, c.lastUse.Load()})
		default:
			standby[c] = true
		}
	}

	slices.SortFunc(dialed, func(a, b use) int { return cmp.Compare(b.at, a.at) })
	peers := map[perigee.NodeID]bool{}
	for _, u := range dialed {
		if id := u.conn.claims.ID; !peers[id] && len(peers) < maxStandbyPeers {
			peers[id], standby[u.conn] = true, true
		}
	}
	return standby
}
