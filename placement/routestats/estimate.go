package routestats

import (
	"maps"
	"math"
	"slices"
)

const (
	maxMemory = 2000 // requests that an estimate represents
	minBlock  = 10   // requests that can show a change of behaviour
	maxBlock  = 30   // requests after which a block joins the earlier ones

	// Two means differ if they are minDifference round trips and significantErrors standard errors apart. The test is
	// repeated with every report, so it must be strict.
	minDifference     = 0.25
	significantErrors = 4.5
	maxRunProbability = 1e-7
)

// counts sums the round trips of some requests. The zero value is empty.
type counts struct {
	requests float64
	steps    map[string]float64 // by set of destinations
	squares  float64            // see Sample.Squares
}

func countsOf(s *Sample) counts {
	c := counts{requests: float64(s.Requests), steps: map[string]float64{}}
	for to, n := range s.Steps {
		c.steps[to] = float64(max(0, n))
		c.squares += c.steps[to] * c.steps[to] / c.requests
	}
	c.squares = max(c.squares, float64(s.Squares))
	return c
}

func (c *counts) add(o counts) {
	c.requests += o.requests
	c.squares += o.squares
	for to, n := range o.steps {
		if c.steps == nil {
			c.steps = map[string]float64{}
		}
		c.steps[to] += n
	}
	if len(c.steps) > 2*maxDestinationSets {
		least := slices.Sorted(maps.Values(c.steps))[len(c.steps)-2*maxDestinationSets-1]
		maps.DeleteFunc(c.steps, func(_ string, n float64) bool { return n <= least })
	}
}

// limit reduces the weight to that of so many requests, and keeps the means.
func (c *counts) limit(requests float64) {
	if c.requests <= requests {
		return
	}
	factor := requests / c.requests
	c.requests, c.squares = requests, factor*c.squares
	for to := range c.steps {
		c.steps[to] *= factor
	}
}

func (c counts) mean(to string) float64 {
	if c.requests == 0 {
		return 0
	}
	return c.steps[to] / c.requests
}

// total returns the mean round trips to all destinations.
func (c counts) total() (sum float64) {
	for to := range c.steps {
		sum += c.mean(to)
	}
	return sum
}

// variance returns the sum of the variances of the destinations.
func (c counts) variance() float64 {
	if c.requests == 0 {
		return 0
	}
	v := c.squares / c.requests
	for to := range c.steps {
		v -= c.mean(to) * c.mean(to)
	}
	return max(0, v)
}

// difference returns the distance between the means. It is scaled so that chance does not explain a value above 1.
func (c counts) difference(o counts) float64 {
	if c.requests == 0 || o.requests == 0 {
		return 0
	}
	standardError := math.Sqrt(max(c.variance(), o.variance()) * (1/c.requests + 1/o.requests))
	return c.distance(o) / max(minDifference, significantErrors*standardError)
}

// distance returns the Euclidean distance between the means.
func (c counts) distance(o counts) float64 {
	sum := 0.0
	for to := range c.steps {
		sum += math.Pow(c.mean(to)-o.mean(to), 2)
	}
	for to := range o.steps {
		if _, counted := c.steps[to]; !counted {
			sum += math.Pow(o.mean(to), 2)
		}
	}
	return math.Sqrt(sum)
}

// estimate averages over many requests, so that a random mix has a steady mean. It starts afresh when the latest block of
// requests clearly differs, so that it still follows a change quickly. Time alone changes nothing.
type estimate struct {
	earlier, block counts

	run       counts // the latest requests that all made the same round trips
	beforeRun counts
}

func (e *estimate) add(c counts) {
	e.run.add(c)
	e.block.add(c)
	if e.run.variance() > 1e-6 {
		e.run, e.beforeRun = counts{}, e.counts()
	}
	switch {
	case e.runIsChange():
		*e = estimate{earlier: e.run}
	case e.earlier.requests < minRequests:
		e.limit(maxMemory)
	case e.block.requests >= min(minBlock, e.earlier.requests) && e.block.difference(e.earlier) > 1:
		e.earlier, e.block = e.block, counts{}
		e.earlier.limit(minRequests) // the block may have begun before the change
	case e.block.requests >= maxBlock:
		e.limit(maxMemory)
	}
}

// runIsChange finds a change in the middle of a block, which looks like noise to the comparison of blocks. By Cantelli's
// inequality, a request is d away from the mean with a probability of at most variance / (variance + d²).
func (e *estimate) runIsChange() bool {
	if e.run.requests < minBlock || e.beforeRun.requests < minRequests {
		return false
	}
	d, variance := e.run.distance(e.beforeRun), e.beforeRun.variance()
	return d > minDifference && math.Pow(variance/(variance+d*d), e.run.requests) < maxRunProbability
}

// limit ends the block, and reduces the weight to that of so many requests.
func (e *estimate) limit(requests float64) {
	e.earlier, e.block = e.counts(), counts{}
	e.earlier.limit(requests)
}

func (e *estimate) counts() (c counts) {
	c.add(e.earlier)
	c.add(e.block)
	return c
}
