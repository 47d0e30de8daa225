package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Pause stops the schedules or queues that kind and target select; see perigee.Pause. The function and its triggers need
// not be deployed yet. It fails if a member of the cluster would ignore the pause.
func (p *UserClient) Pause(ctx context.Context, function, kind, target string) (Ack, error) {
	// The client makes this check, because an older node would accept the record.
	nodes, err := p.Nodes(ctx)
	if err != nil {
		return Ack{}, err
	}
	members := &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}
	for _, n := range nodes {
		members.Nodes[n.ID] = &n.Peer
	}
	if older := feature.Lacking(&perigee.View{Desired: &perigee.Desired{}, Observed: members}, feature.Pauses); len(older) > 0 {
		return Ack{}, fmt.Errorf("nothing was paused, because the earlier release on %s would ignore it: upgrade all nodes, or deploy %s without the trigger",
			strings.Join(older, ", "), function)
	}

	return p.submitPause(ctx, function, record.Pause{Kind: kind, Target: target})
}

// Resume ends the pause that has exactly this kind and target.
func (p *UserClient) Resume(ctx context.Context, function, kind, target string) (Ack, error) {
	return p.submitPause(ctx, function, record.Pause{Kind: kind, Target: target, Resumed: true})
}

func (p *UserClient) submitPause(ctx context.Context, function string, pause record.Pause) (Ack, error) {
	payload := pause.Payload(function)
	if !payload.IsPause() {
		return Ack{}, fmt.Errorf("invalid kind of pause %q: use %q or %q", pause.Kind, perigee.TriggerCron, perigee.TriggerQueue)
	}
	return p.signAndSubmit(ctx, nil, payload)
}
