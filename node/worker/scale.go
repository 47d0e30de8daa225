package worker

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
)

const (
	autoscaleInterval = time.Second

	// autoscaleStartupDelay delays autoscaling after startup, until the peers' traffic reports have arrived.
	autoscaleStartupDelay = 5 * time.Second
)

// Scale autoscales the functions that this node is responsible for and publishes their additional replicas, until ctx
// is canceled.
func Scale(ctx context.Context, self perigee.NodeID, g *gossip.Gossip, plans *Plans) error {
	backoff.Sleep(ctx, autoscaleStartupDelay)
	tick := time.NewTicker(autoscaleInterval)
	defer tick.Stop()
	scaler := placement.NewScaler(self)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		v := g.View()
		optional := scaler.Step(v, plans.At(v).WithProfiles(plans.Profile), time.Now())
		g.SetRow(func(r *perigee.Row) { r.Optional = optional })
	}
}
