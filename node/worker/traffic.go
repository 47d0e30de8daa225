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
	lastReading   time.Time
	lastDurations map[*localRevision]int64 // total request duration at the last reading, in nanoseconds
	byFunction    map[string]*functionTraffic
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

// spiking reports a spike. The constant term keeps a single request to an idle function from counting as one.
func (l *movingAverages) spiking() bool { return l.fast > 2*l.slow+1 }

// value returns the slow average, or the fast one during a spike, in hundredths.
func (l *movingAverages) value() uint32 {
	x := l.slow
	if l.spiking() {
		x = l.fast
	}
	return uint32(math.Round(min(100*x, math.MaxUint32)))
}

// update updates the averages. asked yields each function's total request count, and slots returns a revision's
// concurrency limit. sudden reports a spike in any function's traffic.
func (m *trafficMeter) update(here iter.Seq2[perigee.RevisionID, *localRevision], asked iter.Seq2[string, uint64], slots func(perigee.RevisionID) uint32, now time.Time) (out map[string]perigee.Traffic, sudden bool) {
	elapsed := now.Sub(m.lastReading)
	first := m.lastReading.IsZero()
	seen, busy, capacity := make(map[*localRevision]int64, len(m.lastDurations)), map[string]float64{}, map[string]uint32{}
	for id, h := range here {
		seen[h] = h.totalRequestNanos.Load()
		name := h.rev.Manifest.Name
		if before, ok := m.lastDurations[h]; ok && elapsed > 0 {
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
	for name, total := range asked {
		l := m.forFunction(name)
		rate[name] = 0
		if total >= l.lastRequestCount && elapsed > 0 && !first {
			rate[name] = float64(total-l.lastRequestCount) / elapsed.Seconds()
		}
		l.lastRequestCount = total
	}
	for name := range busy {
		m.forFunction(name)
	}
	m.lastReading, m.lastDurations = now, seen
	out = map[string]perigee.Traffic{}
	for name, l := range m.byFunction {
		if !first {
			l.requestRate.add(rate[name], elapsed)
			l.concurrency.add(busy[name], elapsed)
		}
		t := perigee.Traffic{Asked: l.requestRate.value(), Busy: l.concurrency.value(), Slots: capacity[name]}
		switch {
		case t.Asked > 0 || t.Busy > 0:
			out[name] = t
			sudden = sudden || l.requestRate.spiking() || l.concurrency.spiking()
		default:
			if _, known := rate[name]; !known {
				delete(m.byFunction, name)
			}
		}
	}
	keepBusiest(out, maxReportedFunctions)
	return out, sudden
}

// Traffic returns each function's traffic on this node, given its total request count in asked. sudden reports a spike.
// It is not safe for concurrent use.
func (r *Replicator) Traffic(asked iter.Seq2[string, uint64], now time.Time) (out map[string]perigee.Traffic, sudden bool) {
	return r.trafficMeter.update(r.revisions.all(), asked, func(id perigee.RevisionID) uint32 {
		l, _ := r.runtime.Stats(id)
		return uint32(max(0, l.Slots))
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
