package gossip

import (
	"errors"

	"github.com/perigee-edge/perigee"
)

// A member below Config.MinLevel would ignore restrictions that it does not know, so it takes no part in the cluster's
// work. It still exchanges node statuses. They tell operators about it, and show when it has been upgraded.

var errRecordsWithheld = errors.New("the status of the peer is unknown, or its release is no longer supported")

// sharesRecordsWith reports whether records may go to a peer, or come from it. A sync exchanges statuses first, so the
// level of a supported peer is known by then.
func (c *Core) sharesRecordsWith(peer perigee.NodeID) bool {
	s := c.statuses.byNode[peer]
	return c.minLevel == 0 || (s != nil && s.status.Manifests >= c.minLevel)
}

// asUnsupported returns a peer as the View shows it if its level is too low. It counts as dead, and has neither
// revisions, public addresses nor a key for secrets.
func asUnsupported(p *perigee.Peer) *perigee.Peer {
	shown := *p
	shown.Row = perigee.Row{Node: p.Node, Addr: p.Addr, Version: p.Version, Manifests: p.Manifests}
	if p.State != perigee.NodeLeft {
		shown.State = perigee.NodeDead
	}
	return &shown
}
