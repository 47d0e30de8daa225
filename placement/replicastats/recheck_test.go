package replicastats

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// runFor sends one request a second.
func (w *classWorld) runFor(d time.Duration) (inFra int) {
	for range d / time.Second {
		w.now = w.now.Add(900 * ms)
		inFra += w.run(1).ran["fra"]
	}
	return inFra
}

func TestRouteReturnsWithin30SecondsOfARecovery(t *testing.T) {
	nearData := func(w *classWorld) { w.set(1250*ms, 260*ms, Answered) }
	for name, c := range map[string]struct {
		proposesMove   bool
		healthy, fault func(*classWorld)
	}{
		"slow":     {true, nearData, func(w *classWorld) { w.set(1250*ms, 9000*ms, Answered) }},
		"refusing": {true, nearData, func(w *classWorld) { w.set(1250*ms, 255*ms, Refused) }},
		"failing":  {true, nearData, func(w *classWorld) { w.set(1250*ms, 255*ms, Unanswered) }},
		"absent":   {false, nearData, func(w *classWorld) { w.options = w.options[:1] }},
		"nearest is slow": {
			false,
			func(w *classWorld) { w.set(10*ms, 300*ms, Answered) },
			func(w *classWorld) { w.set(3000*ms, 300*ms, Answered) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, func(t *testing.T, seed uint64) {
				w := newClassWorld(seed, c.proposesMove)
				c.healthy(w)
				w.run(1500)
				home, options := w.Measured().Region, w.options
				for _, length := range []time.Duration{2 * time.Minute, 9 * time.Minute, 100 * time.Second} {
					c.fault(w)
					w.runFor(length)
					if w.Measured().Region == home {
						t.Fatalf("the route stayed in %s during a fault of %v", home, length)
					}
					w.options = options
					c.healthy(w)
					w.runFor(30 * time.Second)
					if got := w.Measured().Region; got != home {
						t.Fatalf("after a fault of %v, the route runs in %s, want %s", length, got, home)
					}
					w.runFor(time.Minute)
				}
			})
		})
	}
}

func TestRouteReturnsToARegionThatWasPartlySlow(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		w := newClassWorld(seed, true)
		w.set(1250*ms, 260*ms, Answered)
		w.run(1500)
		healthy := w.respond
		w.respond = func(region perigee.Region, client uint64) (time.Duration, Status) {
			if region == "fra" && w.rand.IntN(2) == 0 {
				return 9000 * ms, Answered
			}
			return healthy(region, client)
		}
		w.runFor(3 * time.Minute)
		if got := w.Measured().Region; got != "syd" {
			t.Fatalf("the route stayed in %s during the fault", got)
		}
		w.respond = healthy
		w.runFor(30 * time.Second)
		if got := w.Measured().Region; got != "fra" {
			t.Errorf("the route runs in %s 30 s after the recovery", got)
		}
	})
}

func TestRechecksOfALastingFaultBecomeRare(t *testing.T) {
	w := newClassWorld(1, true)
	w.set(1250*ms, 260*ms, Answered)
	w.run(1500)
	w.set(1250*ms, 255*ms, Refused)
	if got := w.runFor(10 * time.Minute); got > 65 {
		t.Errorf("%d of the first 600 requests were refused", got)
	}
	w.runFor(3 * time.Hour)
	if got := w.runFor(time.Hour); got > 36 {
		t.Errorf("%d of 3600 requests were refused after three hours", got)
	}
}

// slowShare makes a share of the requests in Frankfurt take 25 seconds.
func (w *classWorld) slowShare(share float64) {
	w.respond = func(region perigee.Region, _ uint64) (time.Duration, Status) {
		switch {
		case region == "syd":
			return 1250 * ms, Answered
		case w.rand.Float64() < share:
			return 25 * time.Second, Answered
		}
		return 260 * ms, Answered
	}
}

func TestRouteReturnsToARegionThatWasSlowFromTheStart(t *testing.T) {
	eachSeed(t, func(t *testing.T, seed uint64) {
		for _, share := range []float64{0.3, 1} {
			w := newClassWorld(seed, true)
			w.slowShare(0)
			w.run(20)
			w.slowShare(share)
			w.run(400)
			expectShare(t, "during the fault", w.run(200), "syd", 0.9)
			w.slowShare(0)
			w.run(500)
			expectShare(t, "after the recovery", w.run(200), "fra", 0.9)
		}
	})
}

func TestRouteLeavesARegionThatDelaysATenthOfItsRequests(t *testing.T) {
	total := 0
	for seed := range uint64(10) {
		w := newClassWorld(seed, true)
		w.slowShare(0)
		w.run(1500)
		w.slowShare(0.1)
		for i := 0; i < 1000 && w.current.name == "fra"; i++ {
			total += w.run(1).ran["fra"]
		}
	}
	if total/10 > 200 {
		t.Errorf("Frankfurt got %d further requests on average", total/10)
	}
}
