package edgeproxy

import (
	"context"
	"maps"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/replicastats"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// maxRouteTrackers is twice the number of routes and classes that a function can have at one time.
const maxRouteTrackers = 2 * (routestats.MaxRoutes + routestats.MaxClasses)

// routeResidencyInterval bounds how long a node remembers route names after a residency has excluded it.
const routeResidencyInterval = 5 * time.Second

// routeKey identifies durations that can be compared with each other.
type routeKey struct {
	route       string // with its class
	followsData bool   // the durations exclude the network time to the data
}

// findRouteCost looks up the request's route.
func (v *requestState) findRouteCost(r *http.Request) {
	if find := v.proxy.cfg.ClassCost; find != nil {
		v.routeCost = find(v.fn, r.Method, r.URL.Path, routestats.ClassOf(r, v.proxy.cfg.Region))
	}
	if forwarded := v.routeCost.WhenForwarded(); forwarded != nil && !v.hasReplicaInRegion() {
		v.routeCost = forwarded
	}
}

// hasReplicaInRegion reports whether a node in the gateway's region has the function's bundle.
func (v *requestState) hasReplicaInRegion() bool {
	if v.hasBundle(v.proxy.cfg.Self) {
		return true
	}
	for id, n := range v.view.Observed.Nodes {
		if n.Region == v.proxy.cfg.Region && n.Routable() && v.hasBundle(id) {
			return true
		}
	}
	return false
}

// routeTracker returns the durations of a route. The durations of the whole function would compare its routes instead of
// its replicas: a rush on a route that waits for a distant API would drive quick pages away from the nearest one.
func (s *revisionStats) routeTracker(c *placement.RouteCost) *replicastats.Tracker {
	key := routeKey{c.Label, c.FollowsData()}
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.routes[key]
	if t == nil {
		if s.routes == nil || len(s.routes) == maxRouteTrackers {
			s.routes = map[routeKey]*replicastats.Tracker{}
		}
		t = &replicastats.Tracker{}
		s.routes[key] = t
	}
	return t
}

// forgetExcludedRoutesLoop calls forgetExcludedRoutes until ctx is canceled. It does not wait for a change of the View,
// because requests can bring a name back for a moment after one.
func (p *Proxy) forgetExcludedRoutesLoop(ctx context.Context) error {
	backoff.Every(ctx, routeResidencyInterval, func(context.Context) { p.forgetExcludedRoutes(p.cfg.View(), time.Now()) })
	return nil
}

// forgetExcludedRoutes drops the route names of functions that were removed, or whose residency excludes this node.
func (p *Proxy) forgetExcludedRoutes(view *perigee.View, now time.Time) {
	for name, r := range *p.functionRouting.table.Load() {
		if !p.mayKnowRoutes(view, view.Desired.Functions[name]) {
			r.liveStats.Load().forgetRoutes(now)
			r.splitStats.Load().forgetRoutes(now)
		}
	}
}

func (p *Proxy) mayKnowRoutes(view *perigee.View, fn *perigee.Function) bool {
	self := view.Observed.Nodes[p.cfg.Self]
	if fn == nil || self == nil || view.Desired.Revoked[p.cfg.Self] {
		return false
	}
	_, ok := placement.WithinResidency(fn.Policy().Residency, self.NodeClaims, view.Desired.Regions)
	return ok
}

// forgetRoutes drops everything that is stored under the name of a route, or of a host that this node no longer gets
// requests for. s may be nil.
func (s *revisionStats) forgetRoutes(now time.Time) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routes = nil
	maps.DeleteFunc(s.classes, func(key classKey, c *requestClass) bool {
		return key.route != "" || now.Sub(c.usedAt) > routeResidencyInterval
	})
}

// withoutDataTime subtracts the network time that a candidate's score already includes. What remains is the time that
// the function and its destinations need, and any error of the estimate.
func withoutDataTime(res replicastats.Result, c *placement.Candidate) replicastats.Result {
	if res.Duration > 0 {
		res.Duration = max(res.Duration-c.Score.Target, time.Microsecond)
	}
	return res
}

// reasonWithData returns the reason for the first candidate. The router compares only replicas, so it cannot tell that
// this node has none because the route would be slower here.
func (v *requestState) reasonWithData(c *placement.Candidate) placement.Reason {
	if c.Reason == placement.ReasonNearestWarm && v.routeCost.On(v.proxy.cfg.Self) > c.Score.Way+c.Score.Target {
		return placement.ReasonNearData
	}
	return c.Reason
}
