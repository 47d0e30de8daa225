package placement

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	// sameRegionRTT is the estimated round-trip time within a region.
	sameRegionRTT = 300 * time.Microsecond

	// farthestRTT is the round-trip time to the other side of the earth. It is used for unknown locations, so that they
	// are never preferred by mistake.
	farthestRTT = 302 * time.Millisecond
)

// estimateRTT estimates the round-trip time between two regions from their coordinates.
func estimateRTT(regions *perigee.Regions, a, b perigee.Region) time.Duration {
	if a == b {
		return sameRegionRTT
	}
	from, okFrom := regions.Lookup(a)
	to, okTo := regions.Lookup(b)
	if !okFrom || !okTo {
		return farthestRTT
	}
	return from.Point.EstimateRTT(to.Point)
}

// rttEstimateCache is a small direct-mapped cache of round-trip times from one request's entry region. It helps
// because many nodes share a region. A collision only causes recomputation.
type rttEstimateCache [32]struct {
	region perigee.Region
	rtt    time.Duration // zero marks an empty slot
}

func (e *rttEstimateCache) rttTo(region, origin perigee.Region, regions *perigee.Regions) time.Duration {
	slot := uint32(len(region))
	for i := range len(region) {
		slot = slot*31 + uint32(region[i])
	}
	m := &e[slot%uint32(len(e))]
	if m.rtt == 0 || m.region != region {
		m.region, m.rtt = region, estimateRTT(regions, origin, region)
	}
	return m.rtt
}

// formatMillis formats a duration for display, such as "91 ms" or "2.3 ms".
func formatMillis(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	if ms < 9.95 {
		return fmt.Sprintf("%.1f ms", ms)
	}
	return fmt.Sprintf("%.0f ms", ms)
}
