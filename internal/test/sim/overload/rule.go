package overload

import (
	"math"
	"time"
)

// rule adjusts a concurrency limit based on latency. The implementations follow Netflix's concurrency-limits,
// with its defaults unless noted. They ignore rejections, which come from the queue and say nothing about
// running requests.
type rule interface {
	Limit() int
	Ended(took time.Duration, inside int) // reports a request's duration and the number in flight
}

const (
	firstLimit = 20
	mostLimit  = 256
)

func bound(l float64) float64 { return min(mostLimit, max(1, l)) }

// fixed is a constant limit.
type fixed int

func (f fixed) Limit() int               { return int(f) }
func (f fixed) Ended(time.Duration, int) {}

// aimd increases the limit by one or decreases it by 10 %.
type aimd struct{ limit float64 }

const tooLong = 200 * time.Millisecond // the default, 5 s, would never be reached here

func (a *aimd) Limit() int { return int(a.limit) }

func (a *aimd) Ended(took time.Duration, inside int) {
	switch {
	case took > tooLong:
		a.limit = bound(a.limit * 0.9)
	case 2*inside >= a.Limit():
		a.limit = bound(a.limit + 1)
	}
}

// vegas estimates the queue length from the minimum observed latency.
type vegas struct {
	limit    float64
	shortest time.Duration
	seen     int
}

const probeEvery = 30 // the minimum latency is reset after probeEvery * limit requests

func (v *vegas) Limit() int { return int(v.limit) }

func (v *vegas) Ended(took time.Duration, inside int) {
	if v.seen++; v.shortest == 0 || took < v.shortest || float64(v.seen) >= probeEvery*v.limit {
		v.shortest, v.seen = took, 0
		return
	}
	if 2*inside < v.Limit() {
		return
	}
	step := max(1, math.Log10(v.limit))
	switch queue := math.Ceil(v.limit * (1 - float64(v.shortest)/float64(took))); {
	case queue <= step:
		v.limit += 6 * step
	case queue < 3*step:
		v.limit += step
	case queue > 6*step:
		v.limit -= step
	}
	v.limit = bound(v.limit)
}

// gradient2 compares each latency with a long-term average.
type gradient2 struct {
	limit float64
	long  float64 // seconds
}

func (g *gradient2) Limit() int { return int(g.limit) }

func (g *gradient2) Ended(took time.Duration, inside int) {
	const tolerance, weight, smoothing, room = 1.5, 2.0 / 601, 0.2, 4
	short := took.Seconds()
	if g.long == 0 {
		g.long = short
	}
	if g.long += weight * (short - g.long); g.long/short > 2 {
		g.long *= 0.95
	}
	if 2*inside < g.Limit() {
		return
	}
	gradient := max(0.5, min(1, tolerance*g.long/short))
	g.limit = bound(g.limit*(1-smoothing) + smoothing*(g.limit*gradient+room))
}
