package worker

import (
	"context"
	"log/slog"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/placement"
)

const (
	autoscaleInterval = time.Second

	// autoscaleStartupDelay delays autoscaling after startup, until the peers' traffic reports have arrived.
	autoscaleStartupDelay = 5 * time.Second

	demandSaveInterval = time.Minute
)

// Scale autoscales the functions that this node is responsible for and publishes their additional replicas, until ctx
// is canceled. It keeps the past demand in a file, so that it survives a restart.
func Scale(ctx context.Context, self perigee.NodeID, g *gossip.Gossip, plans *Plans, file string, log *slog.Logger) error {
	history, err := osfile.LoadMap[map[perigee.Region]placement.PastDemand](file)
	if err != nil {
		log.Warn("failed to read the past demand; it will be learned again", "file", file, "err", err)
	}
	scaler := placement.NewScaler(self)
	scaler.Restore(history)
	save := func() {
		if err := osfile.SaveMap(file, scaler.History()); err != nil {
			log.Warn("failed to save the past demand", "err", err)
		}
	}

	backoff.Sleep(ctx, autoscaleStartupDelay)
	tick := time.NewTicker(autoscaleInterval)
	defer tick.Stop()
	saving := time.NewTicker(demandSaveInterval)
	defer saving.Stop()
	defer save()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-saving.C:
			save()
			continue
		case <-tick.C:
		}
		v := g.View()
		optional := scaler.Step(v, plans.At(v).WithProfiles(plans.Profile), time.Now())
		g.SetRow(func(r *perigee.Row) { r.Optional = optional })
	}
}
