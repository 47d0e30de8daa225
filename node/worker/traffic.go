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
	slowSpan = time.Minute     // time constant of the long-term average
	fastSpan = 6 * time.Second // time constant of the average that detects spikes

	maxReportedFunctions = 500 // only this many of the busiest functions are reported
)

// trafficMeter averages each function's request rate and concurrency on this node. It is not safe for concurrent use.
type trafficMeter struct {
	at    time.Time
	seen  map[*localRevision]int64 // total request duration at the last reading, in nanoseconds
	lines map[string]*functionTraffic
}

// functionTraffic holds one function's averages.
type functionTraffic struct {
	total       uint64 // request count at the last reading
	asked, busy movingAverages
}

// movingAverages is a pair of exponential moving averages, over slowSpan and fastSpan.
type movingAverages struct{ slow, fast float64 }

func (l *movingAverages) add(x float64, elapsed time.Duration) {
	l.slow += (x - l.slow) * (1 - math.Exp(-float64(elapsed)/float64(slowSpan)))
	l.fast += (x - l.fast) * (1 - math.Exp(-float64(elapsed)/float64(fastSpan)))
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

// read updates the averages. asked yields each function's total request count, and slots returns a revision's
// concurrency limit. sudden reports a spike in any function's traffic.
func (m *trafficMeter) read(here iter.Seq2[perigee.RevisionID, *localRevision], asked iter.Seq2[string, uint64], slots func(perigee.RevisionID) uint32, now time.Time) (out map[string]perigee.Traffic, sudden bool) {
	elapsed := now.Sub(m.at)
	first := m.at.IsZero()
	seen, busy, room := make(map[*localRevision]int64, len(m.seen)), map[string]float64{}, map[string]uint32{}
	for id, h := range here {
		seen[h] = h.busy.Load()
		name := h.rev.Manifest.Name
		if before, ok := m.seen[h]; ok && elapsed > 0 {
			busy[name] += float64(seen[h]-before) / float64(elapsed)
		}
		if h.warmth == perigee.Warm {
			room[name] = max(room[name], slots(id))
		}
	}
	if first {
		m.lines = map[string]*functionTraffic{}
	}
	rate := map[string]float64{} // functions with current or past requests
	for name, total := range asked {
		l := m.forFunction(name)
		rate[name] = 0
		if total >= l.total && elapsed > 0 && !first {
			rate[name] = float64(total-l.total) / elapsed.Seconds()
		}
		l.total = total
	}
	for name := range busy {
		m.forFunction(name)
	}
	m.at, m.seen = now, seen
	out = map[string]perigee.Traffic{}
	for name, l := range m.lines {
		if !first {
			l.asked.add(rate[name], elapsed)
			l.busy.add(busy[name], elapsed)
		}
		t := perigee.Traffic{Asked: l.asked.value(), Busy: l.busy.value(), Slots: room[name]}
		switch {
		case t.Asked > 0 || t.Busy > 0:
			out[name] = t
			sudden = sudden || l.asked.spiking() || l.busy.spiking()
		default:
			if _, known := rate[name]; !known {
				delete(m.lines, name)
			}
		}
	}
	keepBusiest(out, maxReportedFunctions)
	return out, sudden
}

// Traffic returns each function's traffic on this node, given its total request count in asked. sudden reports a spike.
// It is not safe for concurrent use.
func (r *Replicator) Traffic(asked iter.Seq2[string, uint64], now time.Time) (out map[string]perigee.Traffic, sudden bool) {
	return r.meter.read(r.here.all(), asked, func(id perigee.RevisionID) uint32 {
		l, _ := r.runtime.Stats(id)
		return uint32(max(0, l.Slots))
	}, now)
}

func (m *trafficMeter) forFunction(name string) *functionTraffic {
	l := m.lines[name]
	if l == nil {
		l = &functionTraffic{}
		m.lines[name] = l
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
