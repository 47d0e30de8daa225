package edgeproxy

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// voteFor returns this gateway's vote for a hop to a node, or "". Each attempt takes a new one, because a vote proves
// something only about the time before it was taken.
func (v *requestState) voteFor(ctx context.Context, node perigee.NodeID) string {
	m, vote := &v.fn.Live.Manifest, v.proxy.cfg.Vote
	if vote == nil || v.upgrade != nil {
		return ""
	}
	usesVotes := m.KeepsState() && defaults.RequestProof.AppliesTo(m)
	if !usesVotes || !feature.Supports(v.view.Observed.Nodes[node], feature.Votes) {
		return ""
	}
	return vote(ctx, v.fn.Name)
}
