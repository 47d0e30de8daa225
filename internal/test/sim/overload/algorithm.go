package overload

import (
	"math"
	"time"
)

// limitAlgorithm adjusts a concurrency limit based on latency. The implementations follow Netflix's concurrency-limits,
// with its defaults unless noted. They ignore rejections, which come from the queue and say nothing about
// running requests.
type limitAlgorithm interface {
	Limit() int
	Observe(took time.Duration, inside int) // reports a request's duration and the number in flight
}

const (
	initialConcurrencyLimit = 20
	maxConcurrencyLimit     = 256
)

func clampLimit(l float64) float64 { return min(maxConcurrencyLimit, max(1, l)) }

// fixedLimit is a constant limit.
type fixedLimit int

func (f fixedLimit) Limit() int                 { return int(f) }
func (f fixedLimit) Observe(time.Duration, int) {}

// aimd increases the limit by one or decreases it by 10 %.
type aimd struct{ limit float64 }

const aimdLatencyThreshold = 200 * time.Millisecond // the default, 5 s, would never be reached here

func (a *aimd) Limit() int { return int(a.limit) }

func (a *aimd) Observe(latency time.Duration, inFlight int) {
	switch {
	case latency > aimdLatencyThreshold:
		a.limit = clampLimit(a.limit * 0.9)
	case 2*inFlight >= a.Limit():
		a.limit = clampLimit(a.limit + 1)
	}
}

// vegas estimates the queue length from the minimum observed latency.
type vegas struct {
	limit      float64
	minLatency time.Duration
	samples    int
}

const vegasMinLatencyResetFactor = 30 // the minimum latency is reset after this many requests per unit of the limit

func (v *vegas) Limit() int { return int(v.limit) }

func (v *vegas) Observe(latency time.Duration, inFlight int) {
	v.samples++
	if v.minLatency == 0 || latency < v.minLatency || float64(v.samples) >= vegasMinLatencyResetFactor*v.limit {
		v.minLatency, v.samples = latency, 0
		return
	}
	if 2*inFlight < v.Limit() {
		return
	}
	step := max(1, math.Log10(v.limit))
	switch queue := math.Ceil(v.limit * (1 - float64(v.minLatency)/float64(latency))); {
	case queue <= step:
		v.limit += 6 * step
	case queue < 3*step:
		v.limit += step
	case queue > 6*step:
		v.limit -= step
	}
	v.limit = clampLimit(v.limit)
}

// gradient2 compares each latency with a long-term average.
type gradient2 struct {
	limit           float64
	longTermLatency float64 // seconds
}

func (g *gradient2) Limit() int { return int(g.limit) }

func (g *gradient2) Observe(latency time.Duration, inFlight int) {
	const tolerance, weight, smoothing, room = 1.5, 2.0 / 601, 0.2, 4
	short := latency.Seconds()
	if g.longTermLatency == 0 {
		g.longTermLatency = short
	}
	g.longTermLatency += weight * (short - g.longTermLatency)
	if g.longTermLatency/short > 2 {
		g.longTermLatency *= 0.95
	}
	if 2*inFlight < g.Limit() {
		return
	}
	gradient := max(0.5, min(1, tolerance*g.longTermLatency/short))
	g.limit = clampLimit(g.limit*(1-smoothing) + smoothing*(g.limit*gradient+room))
}
