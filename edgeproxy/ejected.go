package edgeproxy

import (
	"cmp"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
)

// Ejected returns the replicas that this gateway avoids because they failed more often than their peers, sorted by
// function and node.
func (p *Proxy) Ejected() (out []placement.EjectedReplica) {
	view, now := p.cfg.View(), time.Now()
	for name, r := range *p.functionRouting.table.Load() {
		if fn, s := view.Desired.Functions[name], r.liveStats.Load(); fn != nil && s != nil {
			out = append(out, p.ejectedReplicas(view, fn, s, now)...)
		}
	}
	slices.SortFunc(out, func(a, b placement.EjectedReplica) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Node, b.Node))
	})
	return out
}

// ejectedReplicas returns the ejections in s that still matter: the revision serves, and the node has it and is in
// service.
func (p *Proxy) ejectedReplicas(view *perigee.View, fn *perigee.Function, s *revisionStats, now time.Time) (out []placement.EjectedReplica) {
	for _, e := range s.withRefusals(s.ejections(now), now) {
		node := view.Observed.Nodes[e.Node]
		hasReplicaInService := node != nil && node.Routable() && node.Revisions[s.revision] > perigee.Absent
		if hasReplicaInService && p.rollout(view, fn).Function(fn).Live.ID == s.revision {
			out = append(out, placement.EjectedReplica{Function: fn.Name, Node: e.Node, Since: e.Since, Cause: e.Text()})
		}
	}
	return out
}

func (s *revisionStats) ejections(now time.Time) []replicastats.Ejection {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tracker.Ejections(now)
}

// withRefusals adds the replicas that a class of requests avoids, once for each node.
func (s *revisionStats) withRefusals(list []replicastats.Ejection, now time.Time) []replicastats.Ejection {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.classes {
		for _, e := range c.Refusals(now) {
			if !slices.ContainsFunc(list, func(o replicastats.Ejection) bool { return o.Node == e.Node }) {
				list = append(list, e)
			}
		}
	}
	return list
}

// reportChange logs and counts a change that a request to node has caused.
func (p *Proxy) reportChange(function string, s *revisionStats, change replicastats.Change, node perigee.NodeID, now time.Time) {
	switch change {
	case replicastats.Ejected:
		p.metrics.ejections.Inc()
		if all := s.ejections(now); len(all) > 0 {
			e := all[len(all)-1]
			p.log.Warn("replica ejected", "function", function, "revision", s.revision, "replica", e.Node, "cause", e.Text())
		}
	case replicastats.Recovered:
		p.log.Info("ejected replica recovered", "function", function, "revision", s.revision, "replica", node)
	case replicastats.AllFailing:
		p.log.Warn("ejections ended because all replicas fail", "function", function, "revision", s.revision)
	}
}
