package node

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/storage/kv"
)

// initBilling sets up the hourly usage history and budgets.
func (n *Node) initBilling(mux *http.ServeMux) {
	kept, err := usage.OpenHistory(n.dataDirLease, n.cfg.Dir.Path("hours"), n.ID(), n.usage, time.Now())
	if err != nil {
		n.log.Warn("usage for the current hour is lost, or may be lost if this process is killed soon", "err", err)
	}
	kept.MayExpire = n.gossip.ClusterTime().Trusted
	n.hourlyUsage = &billing.Hours{Self: n.ID(), Kept: kept, Members: n.gossip.Members, To: n.meshLink.Control, Log: n.log}
	n.hourlyUsage.Control(mux, n.trackPendingWrite)
	n.budgets = &billing.Budgets{
		Self:    n.ID(),
		Kept:    kept,
		Members: n.gossip.Members,
		View:    n.View,
		To:      n.meshLink.Control,
		Log:     n.log,
	}
	n.budgets.Serving = func(v *perigee.View, fn *perigee.Function) *perigee.Revision {
		return n.rollouts.Of(v, fn).Function(fn).Live
	}
	n.budgets.Covers = n.access.NewBudgetScopeCheck()
	n.budgets.Control(mux)
	n.budgets.Refresh(time.Now())
}

// replicateUsageOnExit replicates this node's usage history at shutdown, in case the node never returns.
func (n *Node) replicateUsageOnExit(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.leaveTimeout())
	defer cancel()
	n.hourlyUsage.Leave(ctx, time.Now())
}

func (n *Node) runBilling(ctx context.Context) error {
	var all errgroup.Group
	all.Go(func() error { return n.hourlyUsage.Run(ctx) })
	all.Go(func() error { return n.budgets.Run(ctx) })
	all.Go(func() error { return n.meterStorage(ctx) })
	return all.Wait()
}

// meterStorage meters the storage of the buckets for which this node is the primary, until ctx is canceled.
func (n *Node) meterStorage(ctx context.Context) error {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick.C:
			kept, err := n.state.Kept("")
			if err != nil {
				n.log.Warn("failed to measure bucket storage", "err", err)
			}
			n.recordStorageUsage(kept, now.Sub(last), now)
			last = now
		}
	}
}

// recordStorageUsage records bucket storage for the given duration, under the live revision and with no caller. Standby
// copies are not billed.
func (n *Node) recordStorageUsage(kept []perigee.KeptStore, held time.Duration, now time.Time) {
	functions := n.View().Desired.Functions
	for i := range kept {
		k := &kept[i]
		if k.Role != kv.KeptPrimary {
			continue
		}
		key := usage.Key{Function: k.Function, Region: n.Claims().Region}
		if fn := functions[k.Function]; fn != nil {
			key.Revision, key.Account = fn.Live.ID, fn.Live.Manifest.Account
		}
		n.usage.Add(key, &usage.Counts{Stored: uint64(float64(k.Bytes) / 1024 * held.Seconds())}, now)
	}
}
