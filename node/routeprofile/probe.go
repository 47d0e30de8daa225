package routeprofile

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// The distance to a host is the duration of a TCP handshake, which includes no time that the host needs to respond. A
// node that runs the function learns it from the function's own connections. The others probe: they begin a handshake
// and abort it. Only nodes that may run the function probe, and only hosts that it has called and that its manifest lists.
//
// A host that moves is noticed by the nodes that use it, which makes all others probe again. Periodic probes can
// therefore be rare.

const (
	maxOriginDistanceAge = 5 * time.Minute
	// maxTCPDistanceAge is longer, because database servers count the probes of nodes that do not run Linux as failed logins.
	maxTCPDistanceAge = 24 * time.Hour

	minProbeInterval = 10 * time.Second // between two probes of one host by one node; doubles while they fail
	maxRetryInterval = time.Minute      // the end of that doubling, so that an opened firewall is soon noticed
	minRoundInterval = 2 * time.Second  // between two rounds of probes for one function

	// trustedHandshake is a duration that needs no confirmation, since a busy node can only make a handshake look longer.
	trustedHandshake = 5 * time.Millisecond

	probeAttempts       = 2 // the faster one counts
	probeTimeout        = 3 * time.Second
	maxConcurrentProbes = 16
	maxHosts            = 4 * routestats.MaxDestinations
)

// distance is what a collector knows about the way from one node to one host.
type distance struct {
	rtt        time.Duration // may be placement.Unreachable
	measuredAt time.Time     // zero until rtt is known
	confirmed  bool          // rtt came from a probe, or needs none
	inDoubt    bool          // a probe is due

	suspected    bool      // the node has reported a failure since its last probe
	blockedSince time.Time // zero unless the node is blocked

	probedAt time.Time
	failures int // consecutive probes without a distance
}

func (d *distance) fails() bool     { return d.suspected || d.rtt == placement.Unreachable }
func (d *distance) connects() bool  { return !d.measuredAt.IsZero() && !d.fails() }
func (d *distance) isBlocked() bool { return !d.blockedSince.IsZero() }

func (d *distance) mayProbe(now time.Time) bool {
	return now.Sub(d.probedAt) >= min(minProbeInterval<<min(d.failures, 10), maxRetryInterval)
}

func (d *distance) isDue(maxAge time.Duration, now time.Time) bool {
	if !d.mayProbe(now) {
		return false
	}
	return !d.confirmed || d.inDoubt || d.rtt == placement.Unreachable || now.Sub(d.measuredAt) > maxAge
}

// distance returns the entry of a host and a node, or nil if there is no room for the host.
func (c *collector) distance(to string, id perigee.NodeID) *distance {
	if c.hosts[to] == nil {
		if len(c.hosts) >= maxHosts {
			return nil
		}
		c.hosts[to] = map[perigee.NodeID]*distance{}
	}
	if c.hosts[to][id] == nil {
		c.hosts[to][id] = &distance{}
	}
	return c.hosts[to][id]
}

// noteHandshake learns from a connection that the function opened. One slow handshake proves nothing, so it only asks
// for a probe.
func (c *collector) noteHandshake(to string, id perigee.NodeID, took time.Duration, now time.Time) {
	switch d := c.distance(to, id); {
	case d == nil:
	case d.confirmed && placement.SameDistance(d.rtt, took):
		d.measuredAt, d.inDoubt = now, false
	case d.confirmed && d.rtt != placement.Unreachable && took > d.rtt:
		d.inDoubt = true
	default:
		c.update(to, d, took, now)
		d.confirmed = took <= trustedHandshake
	}
}

// update stores a distance. If it has changed, the host may have moved, so the distances of all nodes are in doubt.
func (c *collector) update(to string, d *distance, rtt time.Duration, now time.Time) {
	reachChanged := (d.rtt == placement.Unreachable) != (rtt == placement.Unreachable)
	if reachChanged || (d.confirmed && !placement.SameDistance(d.rtt, rtt)) {
		for _, other := range c.hosts[to] {
			other.inDoubt = true
			if rtt != placement.Unreachable {
				other.failures = 0
			}
		}
	}
	d.rtt, d.measuredAt, d.inDoubt = rtt, now, false
	if rtt != placement.Unreachable {
		d.blockedSince = time.Time{}
	}
}

// dueProbes returns the hosts that each node should probe now. If there are any, the caller must call runProbes.
func (c *collector) dueProbes(v *perigee.View, self perigee.NodeID, now time.Time) map[perigee.NodeID][]string {
	c.mu.Lock()
	defer c.mu.Unlock()
	idle, interval := now.Sub(c.sampledAt) > idleAfter, minRoundInterval
	if idle {
		interval = minProbeInterval
	}
	if c.probing || c.profile == nil || now.Sub(c.plannedAt) < interval {
		return nil
	}

	// Blocks are checked while the function is idle too, so that one begins and ends before the next visitor comes.
	fn := v.Desired.Functions[c.function]
	toCheck := c.hostsToCheck(fn, idle)
	isCallee := now.Sub(c.calledAt) < idleAfter // its caller may repeat even a single round trip
	toMeasure := destinationsOf(c.profile, func(r *placement.RouteProfile) bool { return !idle && (isCallee || r.Sequential()) })
	hasHosts := len(toCheck)+len(toMeasure) > 0
	if idle || hasHosts {
		c.plannedAt = now
	}
	if !hasHosts {
		return nil
	}
	nodes := participants(v, fn)
	if len(nodes) < 2 || (idle && collectorOf(v, c.function) != self) {
		return nil
	}

	probes := map[perigee.NodeID][]string{}
	add := func(to string, due []perigee.NodeID) {
		for _, id := range due {
			if !slices.Contains(probes[id], to) {
				probes[id] = append(probes[id], to)
			}
		}
	}
	for _, to := range toCheck {
		add(to, c.dueChecks(to, fn, nodes, now))
	}
	for _, to := range toMeasure {
		add(to, c.dueDistances(to, fn, nodes, now))
	}

	for id, hosts := range probes {
		for _, to := range hosts {
			d := c.hosts[to][id]
			d.probedAt = now
			d.failures++
		}
	}
	c.probing = len(probes) > 0
	return probes
}

// dueDistances returns the nodes that should measure their distance to a destination.
func (c *collector) dueDistances(to string, fn *perigee.Function, nodes []*perigee.Peer, now time.Time) (due []perigee.NodeID) {
	scheme, maxAge := listedScheme(&fn.Live.Manifest, to), maxOriginDistanceAge
	hasChoiceOfRegion := slices.ContainsFunc(nodes, func(n *perigee.Peer) bool { return n.Region != nodes[0].Region })
	if scheme == "" || !hasChoiceOfRegion {
		return nil
	}
	if scheme == origin.TCP {
		maxAge = maxTCPDistanceAge
	}

	for _, n := range nodes {
		if d := c.distance(to, n.ID); d != nil && d.isDue(maxAge, now) {
			due = append(due, n.ID)
		}
	}
	return due
}

// listedScheme returns the scheme with which a manifest lists a destination, or "" if that is no host that it lists.
// An entry for any host does not count, because clients may choose such hosts.
func listedScheme(m *perigee.Manifest, destination string) string {
	return schemeIn(append([]string{m.Next}, m.Outbound...), destination)
}

func schemeIn(entries []string, destination string) string {
	address, isHost := strings.CutPrefix(destination, "host:")
	if !isHost {
		return ""
	}
	o, err := origin.FromTCPAddress(address)
	if err != nil {
		return ""
	}

	for _, entry := range entries {
		rule, err := origin.ParseRule(entry)
		o.Scheme = rule.Scheme
		if err == nil && !rule.IsAnyHost() && rule.Allows(o) {
			return rule.Scheme
		}
	}
	return ""
}

type probeRequest struct {
	Function     string   `json:"function"`
	Destinations []string `json:"destinations"`
}

func (s *Service) runProbes(ctx context.Context, c *collector, probes map[perigee.NodeID][]string) {
	var running errgroup.Group
	running.SetLimit(maxConcurrentProbes)
	results := map[perigee.NodeID]map[string]time.Duration{} // guarded by c.mu
	for id, hosts := range probes {
		running.Go(func() error {
			if v := s.cfg.View(); !mayMeasure(v, v.Desired.Functions[c.function], id) {
				return nil
			}
			found, err := probeMethod.Call(ctx, s.caller(), id, probeRequest{c.function, hosts}, s.serveProbe)
			if err != nil {
				return err
			}

			c.mu.Lock()
			defer c.mu.Unlock()
			c.noteProbe(id, hosts, found, time.Now())
			results[id] = found
			return nil
		})
	}
	if err := running.Wait(); err != nil {
		s.cfg.Logger.Debug("failed to have a node measure its distances", "function", c.function, "err", err)
	}

	c.mu.Lock()
	hasNewBlock := c.judgeRound(results, time.Now())
	c.probing = false
	c.mu.Unlock()
	if hasNewBlock {
		s.announceBlock(ctx, c.function)
	}
}

func (c *collector) noteProbe(id perigee.NodeID, hosts []string, found map[string]time.Duration, now time.Time) {
	for _, to := range hosts {
		if rtt, ok := found[to]; ok && c.hosts[to][id] != nil {
			d := c.hosts[to][id]
			c.update(to, d, max(rtt, placement.Unreachable), now)
			d.confirmed, d.suspected = true, false
			if rtt >= 0 {
				d.failures = 0
			}
		}
	}
}

// probe measures this node's distances. It checks the rules itself, because the collector's View may be out of date.
func (s *Service) probe(ctx context.Context, from perigee.NodeID, ask probeRequest) map[string]time.Duration {
	v, found := s.cfg.View(), map[string]time.Duration{}
	fn := v.Desired.Functions[ask.Function]
	if !mayMeasure(v, fn, s.cfg.Self) || !mayMeasure(v, fn, from) || !Measures(fn) {
		return found
	}
	var (
		mu      sync.Mutex // guards found
		running sync.WaitGroup
	)
	for _, to := range ask.Destinations[:min(len(ask.Destinations), routestats.MaxDestinations)] {
		if listedScheme(&fn.Live.Manifest, to) == "" {
			continue
		}
		running.Go(func() {
			rtt := s.fastestHandshake(ctx, strings.TrimPrefix(to, "host:"))
			mu.Lock()
			defer mu.Unlock()
			found[to] = rtt
		})
	}
	running.Wait()
	return found
}

func (s *Service) fastestHandshake(ctx context.Context, address string) time.Duration {
	best := placement.Unreachable
	for range probeAttempts {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		took, err := s.cfg.Connect(ctx, address)
		cancel()
		if err == nil && (best == placement.Unreachable || took < best) {
			best = took
		}
		if err == nil && best <= trustedHandshake {
			break
		}
	}
	return best
}
