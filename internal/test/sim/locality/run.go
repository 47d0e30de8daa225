package locality

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/placement/replicastats"
)

// learningRequests is the number of requests of each class before the hour that is measured.
const learningRequests = 1000

// Figures summarizes a number of workloads after learning. Comparisons count only where a field says so.
type Figures struct {
	Worse                   int     // workloads in which a class is slower or fails more often than with near = "client"
	OracleMedian, OracleP95 float64 // a workload's mean latency, relative to the oracle's plus 5 ms
	MostChanges             int     // of one class's region in the hour
	UndoMedian, UndoP95     float64 // requests that a harmful move got until it was undone
	ComparedPercent         float64 // of the requests of routes with several round trips
	AddedPercent            float64 // what comparisons add to the mean latency
}

// Run simulates the workloads with n consecutive seeds.
func Run(firstSeed uint64, n int) (f Figures) {
	var ratios, undone []float64
	var compared, eligible, added, total float64
	for i := range uint64(n) {
		w, worse := newWorkload(firstSeed+i), false
		var latency, oracle float64
		for _, c := range w.classes {
			o := w.run(c)
			worse = worse || o.isWorse()
			latency, oracle = latency+o.latency, oracle+o.requests*(o.oracle.latency+5)
			f.MostChanges = max(f.MostChanges, o.changes)
			if o.harmed > 0 {
				undone = append(undone, o.harmed)
			}
			if o.sequential {
				compared, eligible = compared+o.compared, eligible+o.requests+o.compared
			}
			added, total = added+o.added, total+o.latency
		}
		if worse {
			f.Worse++
		}
		ratios = append(ratios, latency/oracle)
	}
	f.OracleMedian, f.OracleP95 = quantile(ratios, 0.5), quantile(ratios, 0.95)
	f.UndoMedian, f.UndoP95 = quantile(undone, 0.5), quantile(undone, 0.95)
	f.ComparedPercent, f.AddedPercent = 100*compared/eligible, 100*added/total
	return f
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	slices.Sort(values)
	return values[int(q*float64(len(values)))]
}

// outcome is the result of one class. It adds up the true means of the sites that were used, which leaves out the luck
// of single requests.
type outcome struct {
	nearest, oracle           site
	sequential                bool
	requests, latency, errors float64
	compared, added           float64
	changes                   int
	harmed                    float64
}

func (o *outcome) isWorse() bool {
	moreErrors := o.errors/o.requests - o.nearest.errors
	return moreErrors > 0.01 || (moreErrors > -1e-6 && o.latency/o.requests > 1.1*o.nearest.latency+5)
}

func (o *outcome) isHarmful(s *site) bool {
	return (s.errors > 0.5 && o.nearest.errors < 0.25) || (s.errors >= o.nearest.errors && s.latency >= 2*o.nearest.latency)
}

type flight struct {
	end      time.Time
	choice   replicastats.Choice
	response replicastats.Response
}

func (w *workload) run(c *class) outcome {
	cost := w.cost(c.credentials)
	options, sites := w.sites(c, cost)
	o := outcome{
		sequential: cost.Sequential(),
		nearest:    slices.MinFunc(sites, func(a, b site) int { return cmp.Compare(a.way, b.way) }),
		oracle: slices.MinFunc(sites, func(a, b site) int {
			return cmp.Or(cmp.Compare(a.errors, b.errors), cmp.Compare(a.latency, b.latency))
		}),
	}
	var decider replicastats.Class
	var running []flight // sorted by end
	now, current := time.Unix(1e9, 0), &sites[0]
	for i := range learningRequests + int(c.rate*time.Hour.Seconds()) {
		now = now.Add(time.Duration(w.rand.ExpFloat64() / c.rate * float64(time.Second)))
		for len(running) > 0 && !running[0].end.After(now) {
			decider.Record(running[0].choice, running[0].response, running[0].end)
			running = slices.Delete(running, 0, 1)
		}
		var choice replicastats.Choice
		if o.sequential {
			choice = decider.Choose(options, replicastats.Request{Client: w.rand.Uint64N(w.clients), Safe: w.safe}, now, w.rand.Float64())
		} else {
			choice = decider.Guard(options, now)
		}
		s := &sites[choice.Index]
		res := w.respond(c, s, w.rand)
		end := now.Add(res.Time)
		at, _ := slices.BinarySearchFunc(running, end, func(f flight, t time.Time) int { return f.end.Compare(t) })
		running = slices.Insert(running, at, flight{end, choice, res})

		switch {
		case i < learningRequests:
		case choice.Probe:
			o.compared, o.added = o.compared+1, o.added+s.latency-current.latency
		default:
			o.requests, o.latency, o.errors = o.requests+1, o.latency+s.latency, o.errors+s.errors
			if s != current {
				o.changes++
			}
		}
		if !choice.Probe {
			current = s
			if o.isHarmful(s) {
				o.harmed++
			}
		}
	}
	return o
}
