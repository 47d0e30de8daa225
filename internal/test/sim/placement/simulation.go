package placement

import (
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// functionLoadTime is the time that a simulated replica takes to fetch and load a function.
const functionLoadTime = 2 * time.Second

// Simulation simulates a cluster over time. On each tick, nodes make their scaling decisions, plans are recomputed
// and replicas load their functions. Node statuses propagate instantly.
type Simulation struct {
	View  *perigee.View
	Fleet *placement.Fleet
	Now   time.Time

	Profile func(function string) *placement.Profile // may be nil

	scalers      map[perigee.NodeID]*placement.Scaler
	plannedSince map[perigee.RevisionID]map[perigee.NodeID]time.Time
}

// NewSimulation returns a Simulation that modifies the node statuses of v in place.
func NewSimulation(v *perigee.View) *Simulation {
	c := &Simulation{
		View:         v,
		Fleet:        placement.NewFleet(v),
		Now:          time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC),
		scalers:      map[perigee.NodeID]*placement.Scaler{},
		plannedSince: map[perigee.RevisionID]map[perigee.NodeID]time.Time{},
	}
	for id := range v.Observed.Nodes {
		c.scalers[id] = placement.NewScaler(id)
	}
	return c
}

// UpdateNode updates a node's status.
func (c *Simulation) UpdateNode(id perigee.NodeID, change func(*perigee.Peer)) {
	c.View = withNode(c.View, id, change)
}

// Tick advances the simulation by one second.
func (c *Simulation) Tick() {
	c.Now = c.Now.Add(time.Second)
	for _, id := range slices.Sorted(maps.Keys(c.scalers)) {
		out := c.scalers[id].Step(c.View, c.Fleet.WithProfiles(c.Profile), c.Now)
		if !maps.EqualFunc(out, c.View.Observed.Nodes[id].Optional, slices.Equal) {
			c.UpdateNode(id, func(p *perigee.Peer) { p.Optional = out })
		}
	}
	c.Fleet = c.Fleet.Next(c.View)
	for _, fn := range c.View.Desired.Functions {
		c.updateReplicas(fn)
	}
}

// updateReplicas loads a function on its replicas and unloads it on other nodes.
func (c *Simulation) updateReplicas(fn *perigee.Function) {
	since := c.plannedSince[fn.Live.ID]
	if since == nil {
		since = map[perigee.NodeID]time.Time{}
		c.plannedSince[fn.Live.ID] = since
	}
	replicas := c.Fleet.Plan(fn).Replicas
	warmth := func(id perigee.NodeID, w perigee.Warmth) {
		if c.View.Observed.Nodes[id].Revisions[fn.Live.ID] == w {
			return
		}
		c.UpdateNode(id, func(p *perigee.Peer) {
			p.Revisions = maps.Clone(p.Revisions)
			if p.Revisions == nil {
				p.Revisions = map[perigee.RevisionID]perigee.Warmth{}
			}
			p.Revisions[fn.Live.ID] = w
		})
	}
	for _, id := range replicas {
		if since[id].IsZero() {
			since[id] = c.Now
		}
		if c.Now.Sub(since[id]) >= functionLoadTime {
			warmth(id, perigee.Warm)
		}
	}
	for id := range since {
		if !slices.Contains(replicas, id) {
			delete(since, id)
			warmth(id, perigee.Absent)
		}
	}
}
