package worker

import (
	"slices"
	"sync"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Plans caches the placement plans of all functions across Views. The View changes many times per second, but mostly in
// load values, which do not affect plans.
type Plans struct {
	// Profile returns the measured round trips of a function, for autoscaling. It may be nil.
	Profile func(function string) *placement.Profile

	mu    sync.Mutex // guards the fields below
	view  *perigee.View
	plans *placement.Fleet
}

// At returns the plans for a View.
func (p *Plans) At(v *perigee.View) *placement.Fleet {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.view == nil:
		p.plans = placement.NewFleet(v)
	case p.view.Desired != v.Desired || p.view.Observed != v.Observed:
		p.plans = p.plans.Next(v)
	}
	p.view = v
	return p.plans
}

// Wanted returns a node's planned state: Warm, Held, or Absent if it is not a replica.
func Wanted(plan placement.Plan, id perigee.NodeID) perigee.Warmth {
	switch {
	case plan.Warm[id]:
		return perigee.Warm
	case slices.Contains(plan.Holders, id):
		return perigee.Held
	}
	return perigee.Absent
}
