package admin

import (
	"context"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/queueaccess"
)

// withQueueExemptions returns a copy of m with the queue exemptions that it takes over from the live revision. live is
// nil for a new function.
func (p *UserClient) withQueueExemptions(ctx context.Context, m *perigee.Manifest, live *FunctionStatus) (*perigee.Manifest, error) {
	var was *perigee.Manifest
	if live != nil {
		was = &live.Live.Manifest
	}
	out := *m
	if out.QueueExemptions = queueaccess.Carry(was, m); out.QueueExemptions == nil || (was != nil && was.QueueExemptions != nil) {
		return &out, nil
	}
	nodes, err := p.Nodes(ctx)
	if slices.ContainsFunc(nodes, func(n NodeStatus) bool { return queueaccess.IsTooOld(&n.Peer) }) {
		out.QueueExemptions = nil // consent starts when all nodes are upgraded
	}
	return &out, err
}
