package replicastats

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// classWorld is a gateway in syd that may also use fra. Each node has the name of its region.
type classWorld struct {
	Class
	rand    *rand.Rand
	now     time.Time
	options []Option
	primary perigee.Region // if it is set, the route has at most one round trip
	client  func() uint64
	respond func(region perigee.Region, client uint64) (time.Duration, Status)
}

func newClassWorld(seed uint64, proposesMove bool) *classWorld {
	w := &classWorld{rand: rand.New(rand.NewPCG(seed, 1)), now: time.Unix(1e9, 0)}
	w.client, w.options = w.rand.Uint64, []Option{{Region: "syd", Ready: true}, {Region: "fra", Way: 250 * ms, Ready: true}}
	if proposesMove {
		w.options[0].Data = 1250 * ms
	}
	return w
}

func (w *classWorld) set(syd, fra time.Duration, inFra Status) {
	w.respond = func(region perigee.Region, _ uint64) (time.Duration, Status) {
		if region == "fra" {
			return fra, inFra
		}
		return syd, Answered
	}
}

func (w *classWorld) run(requests int) tally {
	c := tally{requests: requests, ran: map[perigee.NodeID]int{}}
	for range requests {
		w.now = w.now.Add(100 * ms)
		client := w.client()
		var choice Choice
		if r := (Request{Client: client, Safe: true}); w.primary != "" {
			choice = w.TryIfSlow(w.primary, w.options, r, w.now, w.rand.Float64())
		} else {
			choice = w.Choose(w.options, r, w.now, w.rand.Float64())
		}
		region := w.options[choice.Index].Region
		took, status := w.respond(region, client)
		w.Record(choice, Response{Node: perigee.NodeID(region), Region: region, Status: status, Time: took}, w.now)
		c.ran[perigee.NodeID(region)]++
	}
	return c
}

func TestHarmfulMoveIsUndoneAndRemembered(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		for status, took := range map[Status]time.Duration{Answered: 2000 * ms, Redirected: 260 * ms, Refused: 260 * ms, Unanswered: 260 * ms} {
			w := newClassWorld(seed, true)
			w.set(1000*ms, took, status)
			w.run(20)
			expectShare(t, "after 20 requests", w.run(1000), "syd", 0.99)
			if named := len(w.Refusals(w.now)) == 1; named != (status == Redirected || status == Refused) {
				t.Errorf("status class %d: refusals are %+v", status, w.Refusals(w.now))
			}
		}
	})
}

func TestMoveIsUndoneWhenItBecomesHarmfulAndRepeatedAfterRecovery(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		for status, took := range map[Status]time.Duration{Answered: 3000 * ms, Refused: 255 * ms} {
			w := newClassWorld(seed, true)
			w.set(1250*ms, 260*ms, Answered)
			expectShare(t, "at first", w.run(1000), "fra", 0.99)
			w.set(1250*ms, took, status)
			w.run(20)
			expectShare(t, "while it is harmful", w.run(200), "syd", 0.98)
			w.set(1250*ms, 260*ms, Answered)
			w.run(300)
			expectShare(t, "after the recovery", w.run(200), "fra", 0.98)
		}
	})
}

func TestUndoneMoveIsNotRepeatedAfterADeploy(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newClassWorld(seed, true)
		w.set(1000*ms, 2000*ms, Answered)
		w.run(100)
		w.Class = w.Successor()
		both := w.options
		w.options = both[:1] // the new revision reaches Frankfurt later
		w.run(2)
		w.options = both
		for range 100 {
			w.run(1)
			if got := w.Measured().Region; got != "syd" {
				t.Fatalf("the requests moved to %s", got)
			}
		}
		w.Class = w.Successor()
		w.set(1000*ms, 260*ms, Answered)
		w.run(30)
		expectShare(t, "with a revision that gains in Frankfurt", w.run(200), "fra", 0.98)
	})
}

func TestLuckyStartIsNotMistakenForAChange(t *testing.T) {
	quick, slow := sample{millis: 100}, sample{millis: 2000}
	for _, c := range []struct {
		quickResults int
		changed      bool
	}{{12, false}, {400, true}} {
		var r record
		for range c.quickResults {
			r.add(quick)
		}
		changed := false
		for i := 0; i < 200 && !changed; i++ {
			changed = r.add([]sample{slow, quick, quick}[i%3])
		}
		if changed != c.changed {
			t.Errorf("a third of the results are slow after %d quick ones: changed is %t", c.quickResults, changed)
		}
	}
}

func TestTrialFindsGainThatCountsCannotSee(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newClassWorld(seed, false)
		w.set(1250*ms, 260*ms, Answered)
		w.run(50)
		expectShare(t, "behind a CDN", w.run(1000), "fra", 0.99)
	})
}

func TestExplorationBacksOffAfterOneRefusal(t *testing.T) {
	w := newClassWorld(1, false)
	w.set(1250*ms, 260*ms, Refused)
	if got := w.run(backOffAfterFailure).ran["fra"]; got != 1 {
		t.Errorf("%d requests were refused, want 1", got)
	}
}

func TestSlowdownEverywhereMovesNothing(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newClassWorld(seed, true)
		w.set(1250*ms, 260*ms, Answered)
		w.run(500)
		w.set(4250*ms, 3260*ms, Answered)
		expectShare(t, "with a slow database", w.run(1000), "fra", 0.95)
	})
}

func TestOneClientCannotMoveTheOthers(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		for _, status := range []Status{Answered, Refused} {
			w := newClassWorld(seed, false)
			w.client = func() uint64 { return uint64(max(0, w.rand.IntN(100)-80)) }
			w.respond = func(region perigee.Region, client uint64) (time.Duration, Status) {
				switch {
				case region == "fra":
					return 300 * ms, Answered
				case client == 0:
					return 5000 * ms, status
				}
				return 10 * ms, Answered
			}
			for range 300 {
				w.run(10)
				if got := w.Measured().Region; got != "syd" {
					t.Fatalf("the requests moved to %s", got)
				}
			}
		}
	})
}

func TestBurstSendsOneRequestToAnUntriedRegion(t *testing.T) {
	w := newClassWorld(1, true)
	w.set(1250*ms, 260*ms, Answered)
	w.run(resultsBeforeTrial)
	probes := 0
	for range 1000 {
		if w.Choose(w.options, Request{Client: w.client()}, w.now, 0).Probe {
			probes++
		}
	}
	if probes != 1 {
		t.Errorf("%d probes, want 1", probes)
	}
}

func TestSlowRouteWithOneRoundTripIsTriedOnlyAtItsPrimary(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newClassWorld(seed, false)
		w.primary, w.options = "fra", append(w.options, Option{Region: "tok", Way: 100 * ms, Ready: true})
		w.set(260*ms, 260*ms, Answered)
		expectShare(t, "while it is quick", w.run(200), "syd", 1)
		w.set(1000*ms, 440*ms, Answered)
		if n := w.run(100).ran["tok"]; n > 0 {
			t.Errorf("%d requests ran in a third region", n)
		}
		expectShare(t, "while it is slow", w.run(500), "fra", 0.98)
		w.set(10*ms, 440*ms, Answered)
		w.run(1000)
		expectShare(t, "when it is quick again", w.run(200), "syd", 1)
	})
}

func TestColdConnectionsDoNotProlongAProbation(t *testing.T) {
	w := newClassWorld(1, true)
	w.set(2500*ms, 1500*ms, Answered)
	w.run(1)
	w.set(2500*ms, 260*ms, Answered)
	if early, later := w.run(7).ran["syd"], w.run(30).ran["syd"]; early != 1 || later != 1 {
		t.Errorf("%d and %d probes, want one each", early, later)
	}
}

func TestPreviewAgreesWithTheChoicesOfAClass(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w, inTrials := newClassWorld(seed, true), 0
		for _, inFra := range []time.Duration{260 * ms, 9000 * ms, 260 * ms} {
			w.set(1250*ms, inFra, Answered)
			w.run(1)
			for range 300 {
				w.now = w.now.Add(100 * ms)
				want, challenger, share := w.Preview(w.options, w.now)
				chance, running := w.rand.Float64(), w.trial
				if chance < share {
					want.Index = challenger
					inTrials++
				}
				got := w.Choose(w.options, Request{Client: w.client(), Safe: true}, w.now, chance)
				if begins := w.trial != running || (got.Probe && got.probation != nil); got.Index != want.Index && !begins {
					t.Fatalf("chose %+v, previewed %+v", got, want)
				}
				region := w.options[got.Index].Region
				took, status := w.respond(region, 0)
				w.Record(got, Response{Region: region, Status: status, Time: took}, w.now)
			}
		}
		if inTrials == 0 {
			t.Error("no preview showed a trial")
		}
	})
}
