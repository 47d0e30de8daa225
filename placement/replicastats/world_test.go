package replicastats

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const ms = time.Millisecond

// world is one gateway with a Tracker and the real ranking, in simulated time.
type world struct {
	Tracker
	rand    *rand.Rand
	now     time.Time
	fn      *perigee.Function
	view    *perigee.View
	nodes   map[perigee.NodeID]*node
	running []flight // sorted by end

	request   func() Request // the next request
	ejections int
}

type node struct {
	rtt   time.Duration
	took  func() time.Duration
	fails func(Request) bool // failures take 1 ms
}

type flight struct {
	end    time.Time
	plan   *Plan
	result Result
}

func fixed(d time.Duration) func() time.Duration { return func() time.Duration { return d } }
func always(Request) bool                        { return true }
func never(Request) bool                         { return false }

// newWorld returns replicas "a", "b" and so on with the given round-trip times. If the first is 0, "a" is the gateway.
func newWorld(seed uint64, took time.Duration, rtts ...time.Duration) *world {
	w := &world{
		rand: rand.New(rand.NewPCG(seed, 1)), now: time.Unix(1e9, 0), nodes: map[perigee.NodeID]*node{},
		fn:      &perigee.Function{Name: "f", Live: &perigee.Revision{ID: "r"}},
		view:    &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}, Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}},
		request: func() Request { return Request{Safe: true} },
	}
	for i, rtt := range rtts {
		p := &perigee.Peer{State: perigee.NodeAlive}
		p.ID, p.Region, p.Revisions = perigee.NodeID(rune('a'+i)), "fra", map[perigee.RevisionID]perigee.Warmth{"r": perigee.Warm}
		w.view.Observed.Nodes[p.ID], w.nodes[p.ID] = p, &node{rtt: rtt, took: fixed(took), fails: never}
	}
	return w
}

// eachSeed runs a test with several seeds, because routing is random.
func eachSeed(t *testing.T, test func(t *testing.T, seed uint64)) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { test(t, seed) })
	}
}

type tally struct {
	requests, failed int
	ran              map[perigee.NodeID]int
}

func (c tally) share(id perigee.NodeID) float64 { return float64(c.ran[id]) / float64(c.requests) }

// run sends requests at a fixed rate.
func (w *world) run(perSecond, seconds int) tally {
	c := tally{requests: perSecond * seconds, ran: map[perigee.NodeID]int{}}
	demand := placement.Demand{Function: w.fn, Entry: "gateway"}
	if w.nodes["a"].rtt == 0 {
		demand.Entry = "a"
	}
	for range c.requests {
		w.pass(time.Second / time.Duration(perSecond))
		request := w.request()
		plan := w.Plan(request, w.now, w.rand.Float64())
		candidates := placement.Route(demand, w.view, func(id perigee.NodeID) placement.Fact {
			f := placement.Fact{RTT: w.nodes[id].rtt, Measured: true}
			w.Fill(&f, id, &plan, w.now)
			return f
		}, w.now, w.rand.Float64()).Candidates
		w.Routed(&plan, candidates, w.now)
		n := w.nodes[candidates[0].Node]
		res := Result{Node: candidates[0].Node, Outcome: Succeeded, Duration: n.took()}
		if c.ran[res.Node]++; n.fails(request) {
			res.Outcome, res.Duration, res.Cause = Failed, ms, "status 500"
			c.failed++
		}
		w.running = append(w.running, flight{w.now.Add(n.rtt + res.Duration), &plan, res})
		slices.SortStableFunc(w.running, func(a, b flight) int { return a.end.Compare(b.end) })
	}
	return c
}

// pass advances the time and records the requests that finish.
func (w *world) pass(d time.Duration) {
	w.now = w.now.Add(d)
	for len(w.running) > 0 && !w.running[0].end.After(w.now) {
		f := w.running[0]
		if w.running = w.running[1:]; w.Record(f.plan, f.result, f.end) == Ejected {
			w.ejections++
		}
	}
}

func (w *world) expectEjected(t *testing.T, want ...perigee.NodeID) {
	t.Helper()
	var got []perigee.NodeID
	for _, e := range w.Ejections(w.now) {
		got = append(got, e.Node)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("ejected %v, want %v", got, want)
	}
}

func expectShare(t *testing.T, when string, c tally, id perigee.NodeID, least float64) {
	t.Helper()
	if c.share(id) < least {
		t.Errorf("%s: the requests ran on %v, want at least %.0f%% on %s", when, c.ran, 100*least, id)
	}
}

func expectFailed(t *testing.T, when string, c tally, most float64) {
	t.Helper()
	if float64(c.failed) > most*float64(c.requests) {
		t.Errorf("%s: %d of %d requests failed, want at most %.0f%%", when, c.failed, c.requests, 100*most)
	}
}
