package worker

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	slowAverageWindow = time.Minute     // time constant of the long-term average
	fastAverageWindow = 6 * time.Second // time constant of the average that detects spikes

	maxReportedFunctions = 500 // only this many of the busiest functions are reported
)

// trafficMeter averages each function's request rate and concurrency on this node. It is not safe for concurrent use.
type trafficMeter struct {
	lastUpdate            time.Time
	lastTotalRequestNanos map[*localRevision]int64 // total request duration at the last reading, in nanoseconds
	byFunction            map[string]*functionTraffic
}

// functionTraffic holds one function's averages.
type functionTraffic struct {
	lastRequestCount         uint64 // request count at the last reading
	requestRate, concurrency movingAverages
}

// movingAverages is a pair of exponential moving averages, over slowAverageWindow and fastAverageWindow.
type movingAverages struct{ slow, fast float64 }

func (l *movingAverages) add(x float64, elapsed time.Duration) {
	l.slow += (x - l.slow) * (1 - math.Exp(-float64(elapsed)/float64(slowAverageWindow)))
	l.fast += (x - l.fast) * (1 - math.Exp(-float64(elapsed)/float64(fastAverageWindow)))
}

// spiking reports whether the short-term average is far above the long-term one. The constant term keeps a single
// request to an idle function from counting as a spike.
func (l *movingAverages) spiking() bool { return l.fast > 2*l.slow+1 }

// hundredths returns the slow average, or the fast one during a spike, in hundredths.
func (l *movingAverages) hundredths() uint32 {
	x := l.slow
	if l.spiking() {
		x = l.fast
	}
	return uint32(math.Round(min(100*x, math.MaxUint32)))
}

// update updates the averages. requestCounts yields each function's total, and slots returns a revision's
// concurrency limit. spike is true if any function's traffic has risen sharply.
func (m *trafficMeter) update(revisions iter.Seq2[perigee.RevisionID, *localRevision], requestCounts iter.Seq2[string, uint64], slots func(perigee.RevisionID) uint32, now time.Time) (out map[string]perigee.Traffic, spike bool) {
	elapsed := now.Sub(m.lastUpdate)
	first := m.lastUpdate.IsZero()

	// The time spent in requests, divided by the elapsed time, is the average number of concurrent requests.
	seen, busy, capacity := make(map[*localRevision]int64, len(m.lastTotalRequestNanos)), map[string]float64{}, map[string]uint32{}
	for id, h := range revisions {
		seen[h] = h.totalRequestNanos.Load()
		name := h.rev.Manifest.Name
		if before, ok := m.lastTotalRequestNanos[h]; ok && elapsed > 0 {
			busy[name] += float64(seen[h]-before) / float64(elapsed)
		}
		if h.replicaState == perigee.Warm {
			capacity[name] = max(capacity[name], slots(id))
		}
	}

	if first {
		m.byFunction = map[string]*functionTraffic{}
	}
	rate := map[string]float64{} // functions with current or past requests
	for name, total := range requestCounts {
		l := m.forFunction(name)
		rate[name] = 0

		// The count may restart if a function is deleted and deployed again.
		if total >= l.lastRequestCount && elapsed > 0 && !first {
			rate[name] = float64(total-l.lastRequestCount) / elapsed.Seconds()
		}
		l.lastRequestCount = total
	}
	for name := range busy {
		m.forFunction(name)
	}
	m.lastUpdate, m.lastTotalRequestNanos = now, seen

	out = map[string]perigee.Traffic{}
	for name, l := range m.byFunction {
		if !first {
			l.requestRate.add(rate[name], elapsed)
			l.concurrency.add(busy[name], elapsed)
		}

		// Asked counts the requests that enter at this node, wherever they run. Busy counts those that run here.
		t := perigee.Traffic{Asked: l.requestRate.hundredths(), Busy: l.concurrency.hundredths(), Slots: capacity[name]}
		switch {
		case t.Asked > 0 || t.Busy > 0:
			out[name] = t
			spike = spike || l.requestRate.spiking() || l.concurrency.spiking()
		default:
			// An idle function stays while it has a counter. Without lastRequestCount, its whole total would count as new.
			if _, known := rate[name]; !known {
				delete(m.byFunction, name)
			}
		}
	}

	keepBusiest(out, maxReportedFunctions)
	return out, spike
}

// Traffic returns each function's traffic on this node, given its total request count, and whether any has spiked.
// It is not safe for concurrent use.
func (r *Replicator) Traffic(requestCounts iter.Seq2[string, uint64], now time.Time) (out map[string]perigee.Traffic, spike bool) {
	return r.trafficMeter.update(r.revisions.all(), requestCounts, func(id perigee.RevisionID) uint32 {
		return uint32(max(0, r.loadOf(id, r.lookup(id)).Slots))
	}, now)
}

func (m *trafficMeter) forFunction(name string) *functionTraffic {
	l := m.byFunction[name]
	if l == nil {
		l = &functionTraffic{}
		m.byFunction[name] = l
	}
	return l
}

// keepBusiest keeps the n functions with the most traffic.
func keepBusiest(all map[string]perigee.Traffic, n int) {
	if len(all) <= n {
		return
	}
	names := make([]string, 0, len(all))
	for name := range all {
		names = append(names, name)
	}
	slices.SortFunc(names, func(a, b string) int {
		x, y := all[a], all[b]
		return cmp.Or(cmp.Compare(uint64(y.Asked)+uint64(y.Busy), uint64(x.Asked)+uint64(x.Busy)), cmp.Compare(a, b))
	})
	for _, name := range names[n:] {
		delete(all, name)
	}
}
