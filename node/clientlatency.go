package node

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/node/peercall"
)

// clientLatencies collects the round-trip times that gateways measure to their clients. A node that serves DNS polls
// the other gateways and keeps the results in memory only.
//
//	GET /distances    round trips to clients' networks, in microseconds: {"198.51.100.0/24": 21000}
type clientLatencies struct {
	localRTTs *gateways.RoundTrips
	self      perigee.NodeID
	view      func() *perigee.View
	control   func(perigee.NodeID) http.RoundTripper
	log       *slog.Logger

	rttByNetwork atomic.Pointer[map[netip.Prefix]map[perigee.Region]time.Duration]
}

const (
	latencyPollInterval       = 15 * time.Second // network latencies change slowly
	latencyPollTimeout        = 5 * time.Second  // timeout per node
	maxConcurrentLatencyPolls = 16
)

func newClientLatencies(n *Node) *clientLatencies {
	return &clientLatencies{localRTTs: gateways.NewRoundTrips(), self: n.ID(), view: n.View, control: n.meshLink.Control, log: n.log}
}

func (d *clientLatencies) observe(client netip.Addr, rtt time.Duration) {
	d.localRTTs.Observe(client, rtt, time.Now())
}

// distancesMethod returns a gateway's round-trip times to client networks, in microseconds.
var distancesMethod = peercall.Method[peercall.None, map[netip.Prefix]uint32]{Route: "GET /distances", Timeout: latencyPollTimeout}

func (d *clientLatencies) serve(context.Context, perigee.NodeClaims, peercall.None) (map[netip.Prefix]uint32, error) {
	return d.localRTTs.Figures(time.Now()), nil
}

// rttByRegion returns the lowest measured round-trip time from a client's network to each region. It is called for every
// DNS response and when looking for a nearer gateway.
func (d *clientLatencies) rttByRegion(client netip.Addr) map[perigee.Region]time.Duration {
	t := d.rttByNetwork.Load()
	network, ok := gateways.ClientNetwork(client)
	if t == nil || !ok {
		return nil
	}
	return (*t)[network]
}

// run polls the gateways until ctx is canceled.
func (d *clientLatencies) run(ctx context.Context) error {
	tick := time.NewTicker(latencyPollInterval)
	defer tick.Stop()
	for {
		d.refresh(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// refresh rebuilds the table from scratch, which drops the measurements of gateways that are down.
func (d *clientLatencies) refresh(ctx context.Context) {
	peers := slices.DeleteFunc(d.view().Observed.ByID(), func(p *perigee.Peer) bool { return p.HTTPS == "" || !p.Routable() })
	caller := peercall.Caller{Self: perigee.NodeClaims{ID: d.self}, Control: d.control}
	ask := func(ctx context.Context, p *perigee.Peer) (map[netip.Prefix]uint32, error) {
		return distancesMethod.Call(ctx, caller, p.ID, peercall.None{}, d.serve)
	}

	table := map[netip.Prefix]map[perigee.Region]time.Duration{}
	for a := range peercall.Gather(ctx, peers, maxConcurrentLatencyPolls, ask) {
		if a.Err != nil {
			d.log.Debug("failed to fetch client latencies from a gateway", "peer", a.From.ID, "err", a.Err)
			continue
		}
		for network, us := range a.Reply {
			if table[network] == nil {
				table[network] = map[perigee.Region]time.Duration{}
			}
			rtt := time.Duration(us) * time.Microsecond
			if old, ok := table[network][a.From.Region]; !ok || rtt < old {
				table[network][a.From.Region] = rtt
			}
		}
	}
	if ctx.Err() == nil {
		d.rttByNetwork.Store(&table)
	}
}
