package deploy

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/control"
)

// foundState has a node that runs a function be the home of its state, before anybody sees a revision that keeps some.
func (d *Deployer) foundState(ctx context.Context, fn *perigee.Function, home perigee.NodeID) error {
	if !d.state.NeedsHome(&fn.Live.Manifest) || len(d.gossip.View().Desired.Homes[fn.Name]) > 0 {
		return nil
	}
	if home == d.self {
		return d.state.Found(ctx, fn.Name)
	}
	if _, err := control.Post(ctx, d.control(home), "/state/found/"+fn.Name, nil); err != nil {
		return err
	}
	control.Await(ctx, d.gossip, newsTime, func() bool { return len(d.gossip.View().Desired.Homes[fn.Name]) > 0 })
	return nil
}
