package replicastats

import (
	"cmp"
	"math"
	"time"

	"github.com/perigee-edge/perigee"
)

// bypassesToReport is the number of requests in a row that must avoid the current region before another is reported.
const bypassesToReport = 8

// Measured describes the latest results of a Class.
type Measured struct {
	Region   perigee.Region // where the requests run
	Requests int            // the results on which Median is based; 0 if there are none
	Median   time.Duration
	Nearest  time.Duration // the median in the nearest region; 0 if it is unknown or not comparable with Median
}

// report holds what only Measured needs.
type report struct {
	last, repeated *region // the region of the latest result, and the latest region with two results in a row

	bypasses int     // consecutive requests, other than probes, that did not go to the current region
	standIn  *region // where the latest of them went

	comparedWith summary // the current region's results when the nearest one had its latest
}

func (c *Class) noteChoice(choice Choice, options []Option) {
	switch name := options[choice.Index].Region; {
	case choice.Probe:
	case name == c.current.name:
		c.report.bypasses = 0
	default:
		c.report.bypasses, c.report.standIn = c.report.bypasses+1, c.region(name)
	}
}

// noteResult takes note of a result that was added to r. The nearest region gets few requests after a move, so its results
// are dropped when the route itself has become slower or faster.
func (c *Class) noteResult(r *region) {
	if r == c.report.last {
		c.report.repeated = r
	}
	c.report.last = r
	if r != c.nearest || c.current == nil || r == c.current {
		return
	}
	current := c.current.results.all()
	if current.hasOtherMean(c.report.comparedWith) {
		r.results.keep(1)
	}
	c.report.comparedWith = current
}

// Measured returns the results in the region where the requests run.
func (c *Class) Measured() Measured {
	r := cmp.Or(c.current, c.report.repeated)
	if c.current != nil && c.report.bypasses >= bypassesToReport {
		r = c.report.standIn
	}
	if r == nil {
		return Measured{}
	}

	m := Measured{Region: r.name}
	m.Median, m.Requests = r.results.median()
	if r == c.nearest || (m.Requests >= resultsToCompare && !c.changedSinceComparison(r)) {
		m.Nearest, _ = c.nearest.results.median()
	}
	return m
}

// changedSinceComparison reports whether r is the current region, and no longer has the mean with which it was compared.
func (c *Class) changedSinceComparison(r *region) bool {
	return r == c.current && r.results.all().hasOtherMean(c.report.comparedWith)
}

// hasOtherMean reports whether the means differ by a fifth, beyond what chance explains.
func (s summary) hasOtherMean(o summary) bool {
	if min(s.n, o.n) < resultsToCompare {
		return false
	}
	standardError := math.Hypot(s.deviation()/math.Sqrt(s.n), o.deviation()/math.Sqrt(o.n))
	return math.Abs(s.mean()-o.mean()) > max(s.mean(), o.mean())/5+errorsToConfirm*standardError
}
