package overload

import (
	"math"
	"math/rand/v2"
	"time"
)

// Kind is a distribution of service times.
type Kind string

// The kinds of requests.
const (
	Fixed       Kind = "fixed"        // compute for 25 ms
	Exponential Kind = "exponential"  // compute for 25 ms on average
	HeavyTailed Kind = "heavy-tailed" // Pareto with shape 2.2
	IOBound     Kind = "waiting"      // compute for 5 ms, with an exponentially distributed I/O wait (mean 100 ms) in between
)

// Kinds returns all distributions.
func Kinds() []Kind { return []Kind{Fixed, Exponential, HeavyTailed, IOBound} }

// meanCPUTime returns the mean CPU time of a request.
func (k Kind) meanCPUTime() time.Duration {
	if k == IOBound {
		return 5 * time.Millisecond
	}
	return 25 * time.Millisecond
}

// randomRequest generates a random request.
func (k Kind) randomRequest(rng *rand.Rand) *request {
	const shape, outside = 2.2, 100 * time.Millisecond
	work := k.meanCPUTime().Seconds()
	switch k {
	case Exponential:
		work *= rng.ExpFloat64()
	case HeavyTailed:
		work *= (shape - 1) / shape / math.Pow(1-rng.Float64(), 1/shape)
	case IOBound:
		return &request{remainingCPUSeconds: [2]float64{work / 2, work / 2}, ioWait: seconds(outside.Seconds() * rng.ExpFloat64())}
	}
	return &request{remainingCPUSeconds: [2]float64{work}}
}
