package node

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/placement"
)

const (
	primingInterval = time.Second
	// minPrimedRTT is the distance from which slow start delays a request noticeably.
	minPrimedRTT = 30 * time.Millisecond
	// maxPrimedLinks bounds the padding that a node of a large cluster sends after its start.
	maxPrimedLinks = 8
)

// primer is implemented by peerlink.Link.
type primer interface {
	MinRTT(perigee.NodeID) (time.Duration, bool)
	PrimeHops(context.Context, perigee.NodeID) error
	PrimeControl(context.Context, perigee.NodeID) error
}

// primedLink is a connection that this node dials.
type primedLink struct {
	to        perigee.NodeID
	toPrimary bool // it carries requests to a primary; otherwise, this primary's log
}

// primeLinks prepares the long connections on the path of a write, so that the first visitor after a start does not wait for
// them. It tries each one once, and again when its peer has been away.
func primeLinks(ctx context.Context, self perigee.NodeID, view func() *perigee.View, link primer, log *slog.Logger) error {
	var running sync.WaitGroup
	defer running.Wait()
	primed := map[primedLink]bool{}
	for backoff.Sleep(ctx, primingInterval) {
		v := view()
		maps.DeleteFunc(primed, func(l primedLink, _ bool) bool {
			p := v.Observed.Nodes[l.to]
			return p == nil || (p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect)
		})
		for _, l := range linksOfWrites(v, self) {
			if primed[l] || len(primed) >= maxPrimedLinks {
				continue
			}
			if rtt, ok := link.MinRTT(l.to); !ok || rtt < minPrimedRTT {
				continue
			}
			primed[l] = true
			prime := link.PrimeControl
			if l.toPrimary {
				prime = link.PrimeHops
			}
			running.Go(func() {
				if err := prime(ctx, l.to); err != nil {
					log.Debug("failed to prime a connection", "peer", l.to, "err", err)
				}
			})
		}
	}
	return nil
}

// linksOfWrites returns this node's links between a function's primary and the nodes of other regions that may run it.
func linksOfWrites(v *perigee.View, self perigee.NodeID) (links []primedLink) {
	byPrimary, own := map[perigee.NodeID][]*perigee.Function{}, v.Observed.Nodes[self]
	for name, claims := range v.Desired.Homes {
		if fn := v.Desired.Functions[name]; fn != nil && len(claims) > 0 {
			byPrimary[claims[0].Node] = append(byPrimary[claims[0].Node], fn)
		}
	}

	worksWith := func(n *perigee.Peer, primary perigee.NodeID) bool {
		return slices.ContainsFunc(byPrimary[primary], func(fn *perigee.Function) bool {
			_, ok := placement.Allowed(fn.Policy(), n.NodeClaims, v.Desired.Regions)
			return ok
		})
	}

	for id, p := range v.Observed.Nodes {
		inOtherRegion := own != nil && p.Region != own.Region
		if !inOtherRegion || !p.Routable() || !feature.Supports(p, feature.Priming) {
			continue
		}
		if worksWith(own, id) {
			links = append(links, primedLink{id, true})
		}
		if worksWith(p, self) {
			links = append(links, primedLink{id, false})
		}
	}
	return links
}
