package gateways

import (
	"math"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	minRTTToExplore = 100 * time.Millisecond // a slow last mile can explain anything less
	exploreOneIn    = 4                      // share of answers that name the unmeasured region
)

// applyMeasuredRTTs replaces RTT estimates with measurements. The remaining estimates are raised by the smallest excess
// of a measurement over its estimate. That approximates the client's last-mile latency, which is the same for every
// region.
//
// They are also raised to the bound from the triangle inequality: a client that is far from Frankfurt is far from
// Amsterdam too, whatever the database says.
func applyMeasuredRTTs(list []regionGateways, measured map[perigee.Region]time.Duration) {
	more := time.Duration(math.MaxInt64)
	for _, a := range list {
		rtt, ok := measured[a.region]
		if !ok {
			continue
		}
		more = min(more, max(0, rtt-a.rtt))
		for i := range list {
			if b := &list[i]; a.coordinates != nil && b.coordinates != nil {
				b.lowerBound = max(b.lowerBound, (rtt - a.coordinates.EstimateRTT(*b.coordinates)).Abs())
			}
		}
	}
	if more == math.MaxInt64 {
		return // no measurements
	}
	for i := range list {
		a := &list[i]
		if rtt, ok := measured[a.region]; ok {
			a.rtt = rtt
		} else if a.rtt < math.MaxInt64-more {
			a.rtt = max(a.rtt+more, a.lowerBound)
		}
	}
}

// regionToExplore returns the index of an unmeasured region that some of a network's clients should try, or -1. It looks
// for one only if the network is far from every region so far, and a measurement contradicts its location. The region
// must be able to halve the round-trip time. Once clients have connected there, the measurement decides.
func regionToExplore(list []regionGateways, measured map[perigee.Region]time.Duration) int {
	if len(measured) == 0 || len(list) == 0 || list[0].rtt < minRTTToExplore {
		return -1
	}

	best, contradicted := -1, false
	for i, a := range list {
		if rtt, ok := measured[a.region]; ok {
			contradicted = contradicted || (rtt-minRTTSavingToRedirect)/2 > a.estimate
			continue
		}
		mayHalveRTT := a.coordinates != nil && a.lowerBound < list[0].rtt/2
		if mayHalveRTT && (best < 0 || a.lowerBound < list[best].lowerBound) {
			best = i
		}
	}

	if !contradicted {
		return -1
	}
	return best
}
