// Package routeprofile tells gateways and the autoscaler how many round trips each route of a function makes to its data, and
// how far the nodes are from that data. Package placement makes the decisions.
//
// Each function has one collector, which rendezvous hashing picks among the nodes that may run it. Workers send it their
// samples, and get the function's placement.Profile in return (exchange.go). So do gateways and the node that scales the
// function, which send nothing. The collector learns the routes (collector.go) and has the allowed nodes measure their
// distances (probe.go). The same probes show which nodes cannot connect to a host (blocked.go).
//
// None of this is gossiped, because gossip reaches every node and a profile contains paths and host names. A node outside
// the function's residency gets only an anonymous profile. The others keep the profile while the function is idle, save
// it for their next start (saved.go), and hand it to each new collector.
//
// Run owns all goroutines.
package routeprofile

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

const (
	tickInterval = time.Second

	// A node exchanges with the collector on every tick for eagerPeriod after a function's first request or a deploy, and
	// then every busyInterval. After idleAfter without a request, it does so every idleInterval.
	eagerPeriod  = 15 * time.Second
	busyInterval = 5 * time.Second
	idleAfter    = time.Minute
	idleInterval = 30 * time.Second

	// After dormantAfter without a request, a node stops exchanging. It keeps a profile with round trips until forgetAfter.
	dormantAfter = 10 * time.Minute
	forgetAfter  = 7 * 24 * time.Hour
)

// Config holds the dependencies of a Service.
type Config struct {
	Self    perigee.NodeID
	View    func() *perigee.View
	Control func(perigee.NodeID) http.RoundTripper
	RTT     func(perigee.NodeID) (time.Duration, bool) // the measured round-trip time to a node

	// Connect opens and closes a TCP connection to "host:port" under the node's outbound rules, and returns the duration
	// of the handshake.
	Connect func(ctx context.Context, address string) (time.Duration, error)

	AdvanceReplica func(*perigee.View, *perigee.Function, perigee.Region) perigee.NodeID // "" unless one is loaded; may be nil

	// HasPublicFile reports whether this node has loaded a revision that has a public file at a path. It may be nil.
	HasPublicFile func(rev perigee.RevisionID, urlPath string) bool

	File   string // keeps the profiles across restarts; "" = none
	Logger *slog.Logger
}

// Service is one node's part in the measurements. It is safe for concurrent use.
type Service struct {
	cfg       Config
	functions sync.Map      // *function by name
	added     chan struct{} // has a value after functions has got an entry

	// Only Run uses these.
	file    profileFile
	members int // the nodes that could be collectors at the last tick

	mu         sync.Mutex // guards collectors
	collectors map[string]*collector
}

// function is the state of a function that this node runs, routes or scales.
type function struct {
	name     string
	used     atomic.Bool // since the last tick
	isCallee atomic.Bool // this node collects the profile of a function that calls it
	current  atomic.Pointer[routeTable]

	mu         sync.Mutex // guards the fields below
	batch      routestats.Batch
	calls      routestats.CallLog
	handshakes map[string]time.Duration
	suspects   []string // see report.Suspects
	revision   perigee.RevisionID
	exchanging bool
	sentTo     perigee.NodeID // the collector of the last exchange
	handOver   bool           // the collector has changed, so the next report includes the profile

	eagerUntil, usedAt, sentAt time.Time
}

// routeTable is a profile, prepared for routing. It is immutable.
type routeTable struct {
	profile   *placement.Profile
	collector uint64           // the source of profile
	desired   *perigee.Desired // for which costs was computed
	nodes     int              // how many were known then
	hasTrips  bool             // profile has names and round trips, so it is worth keeping
	routes    *routestats.Matcher
	costs     []placement.RouteCost // nil unless a route makes a round trip
	other     *placement.RouteCost  // for the requests that match no route; may be nil
	cautious  *placement.RouteCost  // replaces other for all but static files; nil unless a route avoids a node

	anchors []map[perigee.Region]perigee.Region // see placement.Profile.Anchors
}

// New returns a Service. It starts nothing.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, added: make(chan struct{}, 1), collectors: map[string]*collector{}}
}

// Measures reports whether the round trips of a function are measured: it can make calls, and has no near setting.
func Measures(fn *perigee.Function) bool {
	m := &fn.Live.Manifest
	makesCalls := len(m.Outbound)+len(m.State)+len(m.SQL)+len(m.Blobs) > 0 || strings.Contains(m.Next, ":") ||
		(m.KeepsState() && m.Isolation != "single")
	return makesCalls && fn.Policy().Near == ""
}

func (s *Service) function(name string) *function {
	found, ok := s.functions.Load(name)
	if !ok {
		f := &function{name: name, usedAt: time.Now()}
		f.current.Store(&routeTable{})
		found, _ = s.functions.LoadOrStore(name, f)
		select {
		case s.added <- struct{}{}:
		default:
		}
	}
	return found.(*function)
}

// use returns the state of a function, and keeps its profile up to date for a while.
func (s *Service) use(name string) *function {
	f := s.function(name)
	if !f.used.Load() {
		f.used.Store(true)
	}
	return f
}

// Record counts a request that ran on this node. handshakes comes from its roundtrip.Trace.
func (s *Service) Record(name string, r routestats.Request, handshakes map[string]time.Duration) {
	f := s.use(name)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.batch.Add(r, f.current.Load().routes)
	for to, took := range handshakes {
		if f.handshakes == nil {
			f.handshakes = map[string]time.Duration{}
		}
		if old, ok := f.handshakes[to]; (ok && took < old) || (!ok && len(f.handshakes) < routestats.MaxDestinations) {
			f.handshakes[to] = took
		}
	}
}

// RouteCost implements edgeproxy.Config.ClassCost.
func (s *Service) RouteCost(fn *perigee.Function, method, path string, class placement.RouteClass) *placement.RouteCost {
	if !Measures(fn) {
		return nil
	}
	t := s.use(fn.Name).current.Load()
	i, known := t.routes.Match(method, path, class)
	learned := t.other
	if known && t.costs != nil {
		learned = &t.costs[i]
	}
	if !known && t.cautious != nil && !isStaticFile(path) { // otherwise each route would fail once to show that it calls the host
		learned = t.cautious
	}

	if (!known || mixesNewRoutes(&t.profile.Routes[i])) && s.startsAtPrimary(t, fn, method, path, class) {
		if cost := s.costOfNewRoute(t, fn); cost != nil {
			return cost.AvoidingLike(learned)
		}
	}
	return learned
}

// Anchor returns the region in which other data than the function's own state holds a request, or "".
func (s *Service) Anchor(fn *perigee.Function, method, path string, class placement.RouteClass) perigee.Region {
	if !Measures(fn) {
		return ""
	}
	if t := s.use(fn.Name).current.Load(); t.anchors != nil {
		if i, ok := t.routes.Match(method, path, class); ok {
			return t.anchors[i][class.From]
		}
	}
	return ""
}

// Profile returns the latest profile of a function that this node has, or nil. It does not block. Later calls return
// newer ones.
func (s *Service) Profile(name string) *placement.Profile {
	if fn := s.cfg.View().Desired.Functions[name]; fn == nil || !HasProfile(fn) {
		return nil
	}
	return s.use(name).current.Load().profile
}

// Run exchanges samples and profiles until ctx is canceled.
func (s *Service) Run(ctx context.Context) error {
	s.load(s.cfg.View(), time.Now())
	var running sync.WaitGroup
	defer running.Wait()
	tick := time.NewTicker(tickInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			s.save(s.cfg.View(), time.Now())
			return nil
		case <-s.added: // a visitor's second request should already find its route
			s.startExchanges(ctx, &running, s.cfg.View(), s.newFunctions(time.Now()))
			continue
		case <-tick.C:
		}
		v, now := s.cfg.View(), time.Now()
		s.startExchanges(ctx, &running, v, s.dueFunctions(v, now))
		for _, c := range s.activeCollectors(v, now) {
			if probes := c.dueProbes(v, s.cfg.Self, now); len(probes) > 0 {
				running.Go(func() { s.runProbes(ctx, c, probes) })
			}
		}
		if s.saveIsDue(v, now) {
			s.save(v, now)
		}
	}
}

// startExchanges takes functions that the caller has claimed.
func (s *Service) startExchanges(ctx context.Context, running *sync.WaitGroup, v *perigee.View, claimed []*function) {
	for id, functions := range byCollector(v, claimed) {
		running.Go(func() {
			if err := s.exchange(ctx, id, functions); err != nil {
				s.cfg.Logger.Debug("failed to exchange route profiles", "peer", id, "err", err)
			}
			for _, f := range functions {
				f.mu.Lock()
				f.exchanging, f.sentTo = false, id
				f.mu.Unlock()
			}
		})
	}
}

// newFunctions claims the functions whose profile this node has never had or asked for.
func (s *Service) newFunctions(now time.Time) (claimed []*function) {
	for _, value := range s.functions.Range {
		f := value.(*function)
		f.mu.Lock()
		if f.sentAt.IsZero() && f.current.Load().profile == nil {
			f.exchanging, f.sentAt = true, now
			claimed = append(claimed, f)
		}
		f.mu.Unlock()
	}
	return claimed
}

// membersChanged reports whether the number of possible collectors has changed since the last call.
func (s *Service) membersChanged(v *perigee.View) bool {
	before := s.members
	s.members = 0
	for _, n := range v.Observed.Nodes {
		if n.Routable() {
			s.members++
		}
	}
	return s.members != before
}

// dueFunctions maintains the state of each function, and claims those for which an exchange is due.
func (s *Service) dueFunctions(v *perigee.View, now time.Time) (due []*function) {
	membersChanged := s.membersChanged(v)
	s.functions.Range(func(_, value any) bool {
		f := value.(*function)
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.used.Swap(false) {
			if now.Sub(f.usedAt) > idleAfter {
				f.eagerUntil = now.Add(eagerPeriod)
			}
			f.usedAt = now
		}
		fn, t, dormant := v.Desired.Functions[f.name], f.current.Load(), now.Sub(f.usedAt) > dormantAfter
		if fn == nil || !HasProfile(fn) || (dormant && !t.hasTrips) || now.Sub(f.usedAt) > forgetAfter {
			s.functions.Delete(f.name)
			return true
		}
		if t.profile != nil && (t.desired != v.Desired || t.nodes != len(v.Observed.Nodes)) { // the primary or the rules may have changed
			s.install(f, t.profile, t.collector, v)
		}
		if !inResidency(v, fn, s.cfg.Self) { // what has not been reported yet has names too
			f.batch, f.handshakes, f.suspects = routestats.Batch{}, nil, nil
		}
		if membersChanged && t.hasTrips && f.sentTo != "" { // a new collector needs the profile before the next visitor does
			id := collectorOf(v, f.name)
			f.handOver = f.handOver || (id != "" && id != f.sentTo)
		}
		if dormant && !f.handOver {
			return true
		}
		if f.revision != fn.Live.ID {
			f.revision, f.eagerUntil = fn.Live.ID, now.Add(eagerPeriod)
		}
		interval := busyInterval
		switch {
		case now.Before(f.eagerUntil), f.handOver:
			interval = 0
		case now.Sub(f.usedAt) > idleAfter:
			interval = idleInterval
		}
		if !f.exchanging && now.Sub(f.sentAt) >= interval {
			f.exchanging, f.sentAt = true, now
			due = append(due, f)
		}
		return true
	})
	return due
}

// install makes a profile the current one. The caller holds f.mu.
func (s *Service) install(f *function, p *placement.Profile, collector uint64, v *perigee.View) {
	fn := v.Desired.Functions[f.name]
	if fn == nil {
		return
	}
	t := &routeTable{
		profile:   visibleTo(v, fn, s.cfg.Self, p),
		collector: collector,
		desired:   v.Desired,
		nodes:     len(v.Observed.Nodes),
	}
	if inResidency(v, fn, s.cfg.Self) {
		t.routes, t.costs, t.anchors = routestats.NewMatcher(p.Routes), p.Costs(fn, v), p.Anchors(fn, v)
		t.hasTrips = slices.ContainsFunc(p.Routes, func(r placement.RouteProfile) bool { return len(r.Trips) > 0 })
		if t.costs != nil {
			t.other, t.cautious = &placement.RouteCost{}, p.AvoidingAllBlocked()
		}
	} else {
		t.other = t.profile.AvoidingAllBlocked()
	}
	f.current.Store(t)
}

// activeCollectors returns this node's collectors, after removing those that it no longer needs or may have.
func (s *Service) activeCollectors(v *perigee.View, now time.Time) map[string]*collector {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.collectors, func(name string, c *collector) bool {
		return !mayMeasure(v, v.Desired.Functions[name], s.cfg.Self) || c.isUnused(now)
	})
	return maps.Clone(s.collectors)
}

// mayMeasure reports whether a node takes part in measuring a function, which may be nil. The hard rules must allow it
// to run the function.
func mayMeasure(v *perigee.View, fn *perigee.Function, id perigee.NodeID) bool {
	n := v.Observed.Nodes[id]
	if fn == nil || n == nil || v.Desired.Revoked[id] || !HasProfile(fn) {
		return false
	}
	_, ok := placement.Allowed(fn.Policy(), n.NodeClaims, v.Desired.Regions)
	return ok
}

func inResidency(v *perigee.View, fn *perigee.Function, id perigee.NodeID) bool {
	n := v.Observed.Nodes[id]
	if n == nil || v.Desired.Revoked[id] {
		return false
	}
	_, ok := placement.WithinResidency(fn.Policy().Residency, n.NodeClaims, v.Desired.Regions)
	return ok
}

// visibleTo returns as much of a profile as a node may know.
func visibleTo(v *perigee.View, fn *perigee.Function, id perigee.NodeID, p *placement.Profile) *placement.Profile {
	if inResidency(v, fn, id) {
		return p
	}
	return p.Anonymous()
}
