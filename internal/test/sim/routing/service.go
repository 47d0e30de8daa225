package routing

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/perigee-edge/perigee"
)

// Kind is a distribution of service times.
type Kind string

// The kinds of service times.
const (
	Fixed       Kind = "fixed"        // 25 ms
	Exponential Kind = "exponential"  // 25 ms on average
	HeavyTailed Kind = "heavy-tailed" // Pareto with shape 2.2: one in a thousand takes more than 300 ms
	IOBound     Kind = "waiting"      // I/O-bound: exponential with a mean of 100 ms, 16 concurrent requests, no slow nodes
)

// Kinds returns all distributions.
func Kinds() []Kind { return []Kind{Fixed, Exponential, HeavyTailed, IOBound} }

// slots returns a node's concurrency limit.
func (k Kind) slots() int {
	if k == IOBound {
		return 16
	}
	return 4
}

func (k Kind) mean() time.Duration {
	if k == IOBound {
		return 100 * time.Millisecond
	}
	return 25 * time.Millisecond
}

// slowdownFactor is how much longer requests take on a slow node.
func (k Kind) slowdownFactor() float64 {
	if k == IOBound {
		return 1
	}
	return 3
}

// randomServiceTime returns a random service time for a node at normal speed.
func (k Kind) randomServiceTime(r *rand.Rand) time.Duration {
	const shape = 2.2
	d := float64(k.mean())
	switch k {
	case Exponential, IOBound:
		d *= r.ExpFloat64()
	case HeavyTailed:
		d *= (shape - 1) / shape / math.Pow(1-r.Float64(), 1/shape)
	}
	return time.Duration(d)
}

// worker is a node that runs requests in FIFO order.
type worker struct {
	id                  perigee.NodeID
	region              perigee.Region
	concurrencyLimit    int
	slowdown            float64 // slowdown factor; 1 = normal speed
	dead                bool    // accepts no requests and has lost those in flight
	incarnation         int     // incremented on each crash
	running             int
	queue               []*requestAttempt
	accepted            []*requestAttempt // running and queued requests
	requestsInTransit   int               // requests in transit to this worker, for Oracle
	medianServiceMicros uint32            // median service time in microseconds
	gossipedLoad        perigee.Load
}

// load returns the worker's load report.
func (wk *worker) load() perigee.Load {
	return perigee.Load{
		InFlight: int32(wk.running + len(wk.queue)),
		Slots:    int32(wk.concurrencyLimit),
		Service:  wk.medianServiceMicros,
	}
}

// updateMedian updates the median estimate as package node/worker does.
func (wk *worker) updateMedian(took time.Duration) {
	us := uint32(max(1, took.Microseconds()))
	step := wk.medianServiceMicros/16 + 1
	switch {
	case wk.medianServiceMicros == 0:
		wk.medianServiceMicros = us
	case us > wk.medianServiceMicros:
		wk.medianServiceMicros = min(us, wk.medianServiceMicros+step)
	case us < wk.medianServiceMicros:
		wk.medianServiceMicros = max(us, wk.medianServiceMicros-min(step, wk.medianServiceMicros-1))
	}
}
