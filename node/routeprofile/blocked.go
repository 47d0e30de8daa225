package routeprofile

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// A node is blocked from a host if its probe fails in a round in which another node's probe succeeds. A host that is down
// therefore blocks no node. The function's own failures are no verdict: they only ask for such a round. The block ends with the
// node's next handshake or probe that succeeds. This applies only to the hosts that outbound lists by name.
//
// The caller of each method of collector in this file holds c.mu.

// maxBlockAge is how long a block is reported without a probe. Probes end when no route calls the host any more.
const maxBlockAge = 5 * maxRetryInterval

// Block says that some nodes cannot connect to a host of a function, although others can.
type Block struct {
	Function string
	Host     string           // "host:port"
	Nodes    []perigee.NodeID // sorted
	Reaching perigee.NodeID   // the nearest node that can connect
	Since    time.Time
}

// NoteFailures must precede Record. unconnected has the destinations with which the request's handshakes failed or stalled,
// which it adds to the steps of r. hung says that the request failed or was abandoned after a long wait.
func (s *Service) NoteFailures(fn *perigee.Function, r *routestats.Request, unconnected []string, hung bool) {
	if len(unconnected) == 0 && !hung {
		return
	}

	f := s.use(fn.Name)
	suspects := slices.Clone(unconnected)

	// A firewall that drops the packets of an open connection causes no handshake.
	t := f.current.Load()
	if i, known := t.routes.Match(r.Method, r.Path, r.Class); known && hung {
		for _, trips := range t.profile.Routes[i].Trips {
			suspects = append(suspects, trips.To...)
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	for _, to := range suspects {
		failed, answered := slices.Contains(unconnected, to), r.Called(to)
		if (answered && !failed) || !isOutboundHost(&fn.Live.Manifest, to) {
			continue
		}

		// Without this step, a route that has only ever run on this node would not be known to call the host.
		if failed && !answered {
			if r.Steps == nil {
				r.Steps = map[string]int{}
			}
			r.Steps[to] = 1
		}
		if !slices.Contains(f.suspects, to) && len(f.suspects) < routestats.MaxDestinations {
			f.suspects = append(f.suspects, to)
		}
		f.eagerUntil = time.Now().Add(eagerPeriod) // the verdict should arrive before the next visitor
	}
}

func isOutboundHost(m *perigee.Manifest, destination string) bool {
	return schemeIn(m.Outbound, destination) != ""
}

// hostsToCheck returns the hosts from which a node may be blocked, sorted.
func (c *collector) hostsToCheck(fn *perigee.Function, idle bool) []string {
	hosts := destinationsOf(c.profile, func(*placement.RouteProfile) bool { return true })
	for to := range c.hosts {
		if c.hasNode(to, func(d *distance) bool { return d.suspected }) && !slices.Contains(hosts, to) {
			hosts = append(hosts, to)
		}
	}
	slices.Sort(hosts)

	// A host that is merely down can wait for the next visitor.
	return slices.DeleteFunc(hosts, func(to string) bool {
		isDown := !c.hasNode(to, func(d *distance) bool { return d.connects() || d.isBlocked() })
		return (idle && isDown) || !isOutboundHost(&fn.Live.Manifest, to)
	})
}

func (c *collector) hasNode(to string, test func(*distance) bool) bool {
	for _, d := range c.hosts[to] {
		if test(d) {
			return true
		}
	}
	return false
}

// dueChecks returns the nodes that should probe a host to show whether they are blocked.
//
// While nothing fails, each node on which the function may soon run does so once, so that no visitor has to find out. After a
// failure all nodes do, because the requests may move to any of them.
func (c *collector) dueChecks(to string, fn *perigee.Function, nodes []*perigee.Peer, now time.Time) (due []perigee.NodeID) {
	hasFailures := c.hasNode(to, (*distance).fails)
	hasVisitors := c.regionsWithVisitors()
	needsWitness, hasWitness := false, false
	for _, n := range nodes {
		d := c.distance(to, n.ID)
		if d == nil || !d.mayProbe(now) {
			continue
		}

		unknown := d.measuredAt.IsZero()
		mayRunSoon := hasVisitors[n.Region] || n.Revisions[fn.Live.ID] > perigee.Absent
		if d.fails() || (hasFailures && (unknown || d.inDoubt)) || (unknown && mayRunSoon) {
			due = append(due, n.ID)
			hasWitness = hasWitness || d.connects()
			needsWitness = needsWitness || (!d.connects() && !d.isBlocked())
		}
	}

	if needsWitness && !hasWitness {
		if witness := c.nearestConnecting(to, nodes); witness != "" {
			due = append(due, witness)
		}
	}
	return due
}

func (c *collector) regionsWithVisitors() map[perigee.Region]bool {
	regions := map[perigee.Region]bool{}
	for _, r := range c.profile.Routes {
		for from := range r.Rates {
			regions[from] = true
		}
	}
	return regions
}

// nearestConnecting returns the nearest of some nodes that is known to reach a host, or "".
func (c *collector) nearestConnecting(to string, nodes []*perigee.Peer) (nearest perigee.NodeID) {
	for _, n := range nodes {
		d := c.hosts[to][n.ID]
		if d != nil && d.connects() && (nearest == "" || d.rtt < c.hosts[to][nearest].rtt) {
			nearest = n.ID
		}
	}
	return nearest
}

// judgeRound takes the distances that each node has found in one round of probes.
func (c *collector) judgeRound(results map[perigee.NodeID]map[string]time.Duration, now time.Time) (hasNewBlock bool) {
	reached := map[string]bool{}
	for _, found := range results {
		for to, rtt := range found {
			reached[to] = reached[to] || rtt >= 0
		}
	}

	for id, found := range results {
		for to := range found {
			if d := c.hosts[to][id]; d != nil && d.rtt == placement.Unreachable && reached[to] && !d.isBlocked() {
				d.blockedSince = now
				hasNewBlock = true
			}
		}
	}
	return hasNewBlock
}

// announceBlock has all gateways fetch the profile of a function. One without recent visitors would otherwise do so only after
// it has sent its next visitor to the blocked node.
func (s *Service) announceBlock(ctx context.Context, function string) {
	s.Profile(function)

	var running errgroup.Group
	running.SetLimit(maxConcurrentProbes)
	for id, n := range s.cfg.View().Observed.Nodes {
		if id != s.cfg.Self && n.Routable() {
			running.Go(func() error {
				_, err := blockMethod.Send(ctx, s.cfg.Control(id), function)
				return err
			})
		}
	}
	if err := running.Wait(); err != nil {
		s.cfg.Logger.Debug("failed to tell a node of a block", "function", function, "err", err)
	}
}

// blockOf returns the nodes in service that are blocked from a host. There are none while no other node reaches it.
func (c *collector) blockOf(to string, v *perigee.View, fn *perigee.Function, now time.Time) (b Block, ok bool) {
	if !c.hasNode(to, (*distance).isBlocked) || !isOutboundHost(&fn.Live.Manifest, to) {
		return Block{}, false
	}

	b = Block{Function: fn.Name, Host: strings.TrimPrefix(to, "host:"), Since: now}
	var nearest time.Duration
	for _, n := range participants(v, fn) {
		switch d := c.hosts[to][n.ID]; {
		case d == nil || d.measuredAt.IsZero():
		case d.isBlocked():
			b.Nodes = append(b.Nodes, n.ID)
			if d.blockedSince.Before(b.Since) {
				b.Since = d.blockedSince
			}
		case d.rtt >= 0 && (b.Reaching == "" || d.rtt < nearest):
			b.Reaching, nearest = n.ID, d.rtt
		}
	}
	return b, len(b.Nodes) > 0 && b.Reaching != ""
}

// blockedNodes returns the value of placement.Profile.Blocked.
func (c *collector) blockedNodes(v *perigee.View, fn *perigee.Function, now time.Time) (blocked map[string][]perigee.NodeID) {
	for to := range c.hosts {
		if b, ok := c.blockOf(to, v, fn, now); ok {
			if blocked == nil {
				blocked = map[string][]perigee.NodeID{}
			}
			blocked[to] = b.Nodes
		}
	}
	return blocked
}

// Blocks returns the blocks of the functions for which this node is the collector, sorted by function and host. They must stay
// within each function's residency.
func (s *Service) Blocks() (blocks []Block) {
	v, now := s.cfg.View(), time.Now()
	s.mu.Lock()
	collectors := maps.Clone(s.collectors)
	s.mu.Unlock()

	for name, c := range collectors {
		fn := v.Desired.Functions[name]
		if fn == nil {
			continue
		}

		c.mu.Lock()
		for to := range c.hosts {
			b, ok := c.blockOf(to, v, fn, now)
			isRecent := c.hasNode(to, func(d *distance) bool { return d.isBlocked() && now.Sub(d.measuredAt) < maxBlockAge })
			if ok && isRecent && collectorOf(v, name) == s.cfg.Self {
				blocks = append(blocks, b)
			}
		}
		c.mu.Unlock()
	}

	slices.SortFunc(blocks, func(a, b Block) int { return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Host, b.Host)) })
	return blocks
}
