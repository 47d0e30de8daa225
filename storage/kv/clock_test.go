package kv

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/storage/group"
)

// All nodes of a test share one clock. A node seems to be ahead when time passes while its clock is not trusted, and it is
// then told that the majority is behind by that much.
func (w *world) judgeClock(id perigee.NodeID, verdict clustertime.Verdict, off time.Duration) {
	var correction time.Duration
	if verdict == clustertime.Outvoted {
		correction = off
	}
	w.service(id).cfg.Clock.Set(verdict, correction, time.Now())
	w.Change(func(_ *perigee.Desired, o *perigee.Observed) {
		p := *o.Nodes[id]
		p.ClockOff = perigee.Offset(off)
		o.Nodes[id] = &p
	})
}

func (w *world) expectLastingPrimary(id perigee.NodeID, leads bool) {
	w.t.Helper()
	time.Sleep(20 * time.Second)
	if got := w.primaryClaim().Node; (got == id) != leads {
		w.t.Fatalf("the primary is %s; want %s to lead: %t", got, id, leads)
	}
}

func TestNodeWithWrongClockDoesNotLead(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1", "par-1"}, func(w *world) {
		w.settled(perigee.GuaranteeMajority)
		w.judgeClock("fra-1", clustertime.Outvoted, -time.Hour)
		w.expectLastingPrimary("fra-1", false)
		if err := w.service("ams-1").groups.Move(w.t.Context(), group.KeyNamed(function), "fra-1"); err == nil || !strings.Contains(err.Error(), "clock of fra-1") {
			t.Errorf("a move to the wrong clock: %v", err)
		}
		w.judgeClock("fra-1", clustertime.Uncompared, -time.Hour)
		w.want("ams-1", "PUT", key, "two", 204, "")
		time.Sleep(5 * time.Second) // its pings now carry the verdict, as they do after a restart
		w.judgeClock("fra-1", clustertime.Uncompared, 0)
		w.expectLastingPrimary("fra-1", false)
		w.judgeClock("fra-1", clustertime.Trusted, 0)
		w.expectLastingPrimary("fra-1", true)
	})
}

func TestOperatorDecidesBetweenTwoClocks(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1", "ams-1"}, func(w *world) {
		w.settled(perigee.GuaranteeStandby)
		w.judgeClock("fra-1", clustertime.Disputed, time.Hour)
		w.expectLastingPrimary("fra-1", true) // although only it has reported the difference
		w.judgeClock("ams-1", clustertime.Disputed, -time.Hour)
		w.expectLastingPrimary("fra-1", true)
		w.must(w.service("fra-1").groups.Move(w.t.Context(), group.KeyNamed(function), "ams-1"))
		w.expectLastingPrimary("ams-1", true)
	})
}

func TestUntrustedClockDeletesNoValue(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1"}, func(w *world) {
		declare := func(ttl time.Duration) {
			w.changeFunction(func(fn *perigee.Function) {
				fn.Live.Manifest.State = map[string]perigee.Bucket{"cart": {TTL: perigee.Duration(ttl), Size: 100_000}}
			})
			time.Sleep(2 * time.Second)
		}
		declare(time.Minute)
		large := strings.Repeat("x", 60_000)
		w.want("fra-1", "PUT", cartURL+"session?ttl=60", large, 204, "")
		w.judgeClock("fra-1", clustertime.Uncompared, 0)
		time.Sleep(2 * time.Minute)
		declare(90 * time.Second)
		w.want("fra-1", "PUT", cartURL+"small", "x", 204, "")
		w.want("fra-1", "PUT", cartURL+"large", large, 503, "clock is in doubt")

		w.judgeClock("fra-1", clustertime.Outvoted, -2*time.Minute)
		w.want("fra-1", "GET", cartURL+"session", "", 200, large)
		w.want("fra-1", "GET", key, "", 200, "one")

		w.judgeClock("fra-1", clustertime.Trusted, 0)
		w.want("fra-1", "PUT", cartURL+"large", large, 204, "")
	})
}

func TestUntrustedClockEndsNoPreview(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1"}, func(w *world) {
		functions := w.View().Desired.Functions
		w.judgeClock("fra-1", clustertime.Disputed, -time.Hour)
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) {
			d.Functions, d.EndedPreviews = nil, map[string]time.Time{function: time.Now().Add(time.Second)}
		})
		early := w.View()
		time.Sleep(time.Minute)
		w.Change(func(d *perigee.Desired, _ *perigee.Observed) { d.Functions, d.EndedPreviews = functions, nil })
		w.judgeClock("fra-1", clustertime.Trusted, 0)
		w.want("fra-1", "GET", key, "", 200, "one")
		if w.service("fra-1").groups.MayExpire(early) {
			t.Error("a View from before the correction may still delete")
		}
	})
}

func TestNodeThatIsBehindWritesWithTheTimeOfTheMajority(t *testing.T) {
	simulate(t, []perigee.NodeID{"fra-1"}, func(w *world) {
		w.judgeClock("fra-1", clustertime.Outvoted, 48*time.Hour)
		w.want("fra-1", "PUT", cartURL+"session?ttl=1d", "x", 204, "")
		modified := w.want("fra-1", "GET", cartURL+"session", "", 200, "x").Get("Last-Modified")
		if at, err := time.Parse(time.RFC1123, modified); err != nil || time.Until(at) < 47*time.Hour {
			t.Errorf("the value is dated %q", modified)
		}
	})
}
