package devcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
)

// Faults stops regions and cuts links, for the switches in the dashboard. It is safe for concurrent use.
type Faults struct {
	cluster *Cluster
	mu      sync.Mutex // serializes stops and starts
}

// NewFaults returns the faults of a cluster.
func NewFaults(c *Cluster) *Faults { return &Faults{cluster: c} }

// RegionStopped reports whether none of a region's nodes is running.
func (f *Faults) RegionStopped(region perigee.Region) bool {
	return !slices.ContainsFunc(f.cluster.Members(), func(m *Member) bool { return m.region == region && m.Running() })
}

// SetRegionStopped crashes all nodes in a region, or starts them again. It refuses to stop the last running region.
func (f *Faults) SetRegionStopped(ctx context.Context, region perigee.Region, stopped bool) (err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	members := f.cluster.Members()
	if stopped && !slices.ContainsFunc(members, func(m *Member) bool { return m.region != region && m.Running() }) {
		return fmt.Errorf("cannot stop %s, because it is the last running region: start another one first", region)
	}
	for _, m := range members {
		switch {
		case m.region != region:
		case stopped && m.Running():
			f.cluster.hadFault.Store(true)
			err = errors.Join(err, m.Kill())
		case !stopped && !m.Running():
			err = errors.Join(err, f.cluster.Restart(ctx, m))
		}
	}
	return err
}

// LinkCut reports whether the link between two regions is cut.
func (f *Faults) LinkCut(a, b perigee.Region) bool { return f.cluster.network.Blocked(a, b) }

// SetLinkCut drops all mesh packets between two regions, or lets them through again.
func (f *Faults) SetLinkCut(a, b perigee.Region, cut bool) {
	if cut {
		f.cluster.hadFault.Store(true)
	}
	f.cluster.network.Block(a, b, cut)
}

// Repair restores all links and starts all stopped nodes. If anything was broken, it waits until the nodes are in sync.
func (f *Faults) Repair(ctx context.Context) error {
	broken := false
	for _, a := range f.cluster.Members() {
		for _, b := range f.cluster.Members() {
			broken = broken || f.LinkCut(a.region, b.region) || !b.Running()
			f.SetLinkCut(a.region, b.region, false)
		}
		if err := f.SetRegionStopped(ctx, a.region, false); err != nil {
			return err
		}
	}
	if !broken {
		return nil
	}
	return f.cluster.WaitInSync(ctx)
}
