package locality

import (
	"errors"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

var (
	plain   objectdb.Ownership
	fixed   = objectdb.Ownership{Placement: objectdb.Placement{Fixed: true}}
	regions = [2]perigee.Region{"fra", "syd"}
)

func TestObjectFollowsItsUsersWithinFiveMinutes(t *testing.T) {
	for _, interval := range []time.Duration{time.Second, 20 * time.Second} {
		inWorld(t, func(t *testing.T, w *world) {
			ref := w.store("lobby", "fra-1", objectdb.Ownership{Size: 10 << 20})
			for moves, from := range []perigee.Region{"fra", "syd", "fra"} {
				repeat(5*time.Minute, interval, func(int) { w.call(ref, from, 0) })
				w.expect(t, ref, from, moves)
			}
			if reason := w.find(ref).Reason; !strings.Contains(reason, "of its traffic is with fra") {
				t.Error(reason)
			}
		})
	}
}

func TestUpgradeMovesNoObjectOfAnEarlyRevision(t *testing.T) {
	for release, want := range map[string]perigee.Region{"": "fra", "0.4": "fra", "0.5": "syd", "0.10": "syd"} {
		inWorld(t, func(t *testing.T, w *world) {
			w.deploy(func(m *perigee.Manifest) {
				m.Compatibility, m.ObjectPlacement = release, ""
				*m = record.Migrate(*m)
			})

			ref := w.store("lobby", "fra-1", plain)
			repeat(10*time.Minute, time.Second, func(int) { w.call(ref, "syd", 0) })
			if got := w.regionOf(ref); got != want {
				t.Errorf("release %q: the object is in %s, want %s", release, got, want)
			}
			if _, placed := w.chooser().Choose(room("new", objectid.Anywhere), "syd", ""); placed != (want == "syd") {
				t.Errorf("release %q: a new object is placed: %t", release, placed)
			}
		})
	}
}

func TestQuietObjectFollowsAfterADozenCalls(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ref := w.store("lobby", "fra-1", plain)
		repeat(time.Hour, 5*time.Minute, func(int) { w.call(ref, "syd", 0) })
		w.expect(t, ref, "syd", 1)
	})
}

func TestMoveWaitsBrieflyForAMomentWithoutSockets(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		inWorld(t, func(t *testing.T, w *world) {
			ref := w.store("lobby", "fra-1", plain)
			var messages atomic.Int64
			closed := w.meter(ref).TrackSocket("syd", func() (all, held int64) { return messages.Load(), 0 })
			chat := func(int) { messages.Add(2) }
			repeat(160*time.Second, time.Second, chat)
			w.expect(t, ref, "fra", 0)
			if leaves {
				closed()
				time.Sleep(2 * roundInterval)
			} else {
				repeat(time.Minute, time.Second, chat)
			}
			w.expect(t, ref, "syd", 1)
		})
	}
}

func TestMoveWaitsForALongCall(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ref := w.store("lobby", "fra-1", plain)
		m := w.meter(ref)
		m.MarkNew()
		round := m.Begin()
		use := func(int) { w.call(ref, "syd", 0) }
		repeat(10*time.Minute, time.Second, use)
		w.expect(t, ref, "fra", 0)
		m.End(round)
		repeat(10*time.Second, time.Second, use)
		w.expect(t, ref, "syd", 1)
	})
}

func TestBusyObjectIsInterruptedOnlyToReturnToItsStores(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.locked(func() { w.busy = true })
		game, tenant := w.store("game", "fra-1", plain), w.store("tenant", "syd-1", plain)
		use := func(int) {
			w.call(game, "syd", 0)
			w.call(tenant, "syd", 3)
		}
		repeat(10*time.Minute, 5*time.Second, use)
		w.expect(t, tenant, "syd", 0)
		repeat(20*time.Minute, 5*time.Second, use)
		w.expect(t, tenant, "fra", 1)
		w.locked(func() { w.busy = false })
		repeat(time.Minute, 5*time.Second, use)
		w.expect(t, game, "syd", 2)
	})
}

func TestObjectStaysWithoutAClearGain(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	sydney := func(int) perigee.Region { return "syd" }
	for name, c := range map[string]struct {
		object  objectdb.Ownership
		from    func(step int) perigee.Region
		queries int
	}{
		"equal traffic":      {plain, func(int) perigee.Region { return regions[random.IntN(2)] }, 0},
		"slight majority":    {plain, func(i int) perigee.Region { return regions[min(i%5/2, 1)] }, 0},
		"alternating":        {plain, func(i int) perigee.Region { return regions[i/30%2] }, 0},
		"a query for a call": {plain, sydney, 1},
		"fixed":              {fixed, sydney, 0},
		"too large":          {objectdb.Ownership{Size: 10 << 30}, sydney, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				ref := w.store("lobby", "fra-1", c.object)
				repeat(20*time.Minute, 2*time.Second, func(i int) { w.call(ref, c.from(i), c.queries) })
				w.expect(t, ref, "fra", 0)
			})
		})
	}
}

func TestSharedObjectDoesNotStayWithAMinorityThatCalledFirst(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ref := w.store("limiter", "syd-1", plain)
		repeat(20*time.Minute, time.Second, func(i int) { w.call(ref, regions[i%5%2], 0) })
		w.expect(t, ref, "fra", 1)
	})
}

func TestRepeatedMovesAndFailuresBecomeRare(t *testing.T) {
	for _, err := range []error{nil, errors.New("no majority")} {
		inWorld(t, func(t *testing.T, w *world) {
			w.locked(func() { w.moveErr = err })
			ref := w.store("lobby", "fra-1", plain)
			repeat(2*time.Hour, 10*time.Second, func(i int) { w.call(ref, regions[i/30%2], 0) })
			if n := w.moves(); n < 2 || n > 12 || (err == nil && n > 5) {
				t.Errorf("%d attempts for 23 changes of the traffic, with the error %v", n, err)
			}
		})
	}
}

func TestObjectThatIsSlowerThanAtThePrimaryReturnsThere(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ref := w.store("lobby", "syd-1", objectdb.Ownership{Placement: objectdb.Placement{Series: 5, Time: time.Now().UnixMilli()}})
		use := func(i int) { w.call(ref, "syd", 1+i%4/3) }
		repeat(90*time.Second, time.Second, use)
		w.expect(t, ref, "fra", 1)
		repeat(20*time.Minute, 5*time.Second, use)
		w.expect(t, ref, "fra", 1)
		if c, ok := w.chooser().Choose(room("next", objectid.Anywhere), "syd", ""); ok || w.find(ref).cell.Cell != 0 {
			t.Errorf("the object is in %v, and the next would start at %+v", w.find(ref).cell, c)
		}
	})
}

func TestOnlyADistantHostPullsAnObjectBack(t *testing.T) {
	for moves, handshake := range []time.Duration{time.Millisecond, 250 * time.Millisecond} {
		inWorld(t, func(t *testing.T, w *world) {
			ref := w.store("lobby", "syd-1", plain)
			trace, host := roundtrip.From(w.meter(ref).Context(t.Context())), roundtrip.Host("db.example:5432")
			trace.Connected(host, handshake)
			repeat(3*time.Minute, time.Second, func(int) {
				w.call(ref, "syd", 0)
				trace.Begin(host).End(3)
			})
			w.expect(t, ref, regions[1-moves], moves)
		})
	}
}

func TestCalledObjectComesToItsCallerInsteadOfSwappingPlaces(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		caller, callee := w.store("caller", "syd-1", plain), w.store("callee", "fra-1", plain)
		m := w.meter(caller)
		ctx := m.Context(t.Context())
		repeat(10*time.Minute, time.Second, func(int) {
			m.CountCall("syd", "")
			for range 3 {
				CountObjectCall(ctx, func() group.Key { return w.find(callee).cell })
				w.call(callee, m.service.Origin(ctx, "chat", "chat"), 0)
			}
		})
		w.expect(t, callee, "syd", 1)
	})
}

func TestObjectThatHadToStartInItsDirectoryMovesSoon(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.deploy(func(m *perigee.Manifest) { m.SQL = map[string]perigee.Database{"db": {}} })
		for i, hint := range []string{"", "oc"} {
			ref := w.store("new"+hint, "fra-1", plain)
			m := w.meter(ref)
			m.CountCall(regions[1-i], hint)
			m.MarkNew()
			m.Release()
			time.Sleep(10 * time.Second)
			w.expect(t, ref, "syd", i+1)
			if o := w.find(ref); o.Fixed != (hint != "") {
				t.Errorf("%+v", o)
			}
		}
	})
}

func TestFixedObjectGoesBackAfterThePrimaryHasTakenItAway(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		p := w.nodes["fra-1"].PlacementIn(group.Main("chat"), fixed.Placement)
		ref := w.store("hinted", "fra-1", objectdb.Ownership{Placement: p})
		w.Claim("chat", &perigee.Primary{Node: "syd-1", Number: 2 << 44})
		w.meter(ref).NotePlacement(p)
		repeat(5*time.Minute, 5*time.Second, func(int) { w.call(ref, "syd", 0) })
		w.expect(t, ref, "fra", 1)
	})
}

func TestSleepingObjectsComeBackToThePrimary(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		free, hinted := w.store("free", "syd-1", plain), w.store("hinted", "syd-1", fixed)
		w.locked(func() { w.flags["fra-1"] = perigee.ObjectsPinned })
		time.Sleep(10 * time.Second)
		w.expect(t, free, "fra", 1)
		repeat(5*time.Minute, time.Second, func(int) { w.call(free, "syd", 0) })
		w.expect(t, hinted, "syd", 1)

		w.deploy(func(m *perigee.Manifest) { m.ObjectPlacement = perigee.ObjectsAtPrimary })
		time.Sleep(10 * time.Second)
		w.expect(t, hinted, "fra", 2)
	})
}

func TestMetersOfUnusedObjectsAreBounded(t *testing.T) {
	s := newWorld(twoRegions...).nodes["fra-1"]
	for i := range maxMeters + 100 {
		m := s.Meter(group.Main("chat"), room(strconv.Itoa(i), objectid.Anywhere))
		m.CountCall("syd", "")
		m.Release()
	}
	s.followUsers(time.Now())
	if len(s.meters) != maxMeters {
		t.Errorf("%d meters", len(s.meters))
	}
	s.followUsers(time.Now().Add(shortMeterLifetime))
	if len(s.meters) != 0 {
		t.Errorf("%d meters are left", len(s.meters))
	}
}

func TestNewObjectGoesToALoneNodeOnlyIfItStaysInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld("fra-1", "wdc-1", "syd-1")
		for _, s := range w.nodes {
			go s.Run(t.Context())
		}
		ref := w.store("lobby", "fra-1", plain)
		m := w.meter(ref)
		m.MarkNew()
		m.CountCall("syd", "")
		m.Release()
		time.Sleep(time.Minute)
		w.expect(t, ref, "fra", 0)
		repeat(5*time.Minute, time.Second, func(int) { w.call(ref, "syd", 0) })
		w.expect(t, ref, "syd", 1)
	})
}
