package worker

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const (
	latencyProbeInterval = 15 * time.Second
	latencyProbeTimeout  = 3 * time.Second // a host that takes longer is not considered near
	latencyProbeAttempts = 3               // connections per measurement; the fastest is used
	maxLatencyProbeHosts = 64
)

// Near measures the latency to the hosts named in placement.near rules.
type Near struct {
	self   func() perigee.NodeClaims
	gossip *gossip.Gossip
	egress *egress.Egress
	log    *slog.Logger
}

// NewNear returns a latency prober for this node.
func NewNear(self func() perigee.NodeClaims, g *gossip.Gossip, e *egress.Egress, log *slog.Logger) *Near {
	return &Near{self: self, gossip: g, egress: e, log: log}
}

// Run measures and publishes latencies until ctx is canceled. A node measures only for the functions that it may run,
// and omits unreachable hosts.
func (n *Near) Run(ctx context.Context) error {
	tick := time.NewTicker(latencyProbeInterval)
	defer tick.Stop()
	desired := n.gossip.View().Desired
	changed := n.gossip.Watch(ctx)
	for {
		n.measureAll(ctx)
		for waiting := true; waiting; {
			select {
			case <-ctx.Done():
				return nil
			case <-tick.C:
				waiting = false
			case <-changed:
				before := desired
				desired = n.gossip.View().Desired
				waiting = before == desired
			}
		}
	}
}

func (n *Near) measureAll(ctx context.Context) {
	old := n.gossip.View().Observed.Nodes[n.self().ID].Near
	found := map[string]uint32{}
	for _, host := range n.hostsToMeasure() {
		if us, ok := n.measure(ctx, host); ok {
			found[host] = ignoreJitter(old[host], us)
		}
	}
	if ctx.Err() == nil && !maps.Equal(old, found) {
		n.gossip.SetRow(func(r *perigee.Row) { r.Near = found })
	}
}

// hostsToMeasure lists the placement.near hosts of the functions that may run on this node.
func (n *Near) hostsToMeasure() (hosts []string) {
	v := n.gossip.View()
	for _, fn := range v.Desired.Functions {
		p := fn.Policy()
		if !strings.HasPrefix(p.Near, "host:") {
			continue
		}
		t, err := perigee.ParseNear(p.Near)
		if _, may := placement.Allowed(p, n.self(), v.Desired.Regions); err == nil && may {
			hosts = append(hosts, t.Host)
		}
	}
	slices.Sort(hosts)
	hosts = slices.Compact(hosts)
	return hosts[:min(len(hosts), maxLatencyProbeHosts)]
}

// measure returns the lowest of several round-trip times, in microseconds.
func (n *Near) measure(ctx context.Context, host string) (us uint32, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, latencyProbeTimeout)
	defer cancel()
	best := latencyProbeTimeout
	for range latencyProbeAttempts {
		d, err := n.egress.ConnectLatency(ctx, host)
		if err != nil {
			n.log.Debug("failed to measure latency to a host", "host", host, "err", err)
			continue
		}
		best, ok = min(best, d), true
	}
	return uint32(max(1, best.Microseconds())), ok
}

// ignoreJitter keeps the old latency unless the new one differs by at least 25% and 1 ms, so that jitter causes no
// gossip or placement changes.
func ignoreJitter(oldMicros, newMicros uint32) uint32 {
	d := max(oldMicros, newMicros) - min(oldMicros, newMicros)
	if oldMicros > 0 && (d < 1000 || d < oldMicros/4) {
		return oldMicros
	}
	return newMicros
}
