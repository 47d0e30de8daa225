package kv

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
)

const (
	// restTime is longer than a copy stays ready without a read.
	restTime = 3*time.Minute + 5*time.Second
	// reviewTime is long enough for a resting copy to notice any change.
	reviewTime = 20 * time.Second
)

// restingWorld has voters in fra, ams and par. Every node is a warm replica, so mad-1 keeps a read replica.
type restingWorld struct {
	*world
	isWarm               atomic.Bool
	confirmations, feeds atomic.Int64 // the requests for them
}

// simulateRest starts a test before any node keeps a copy.
func simulateRest(t *testing.T, test func(*restingWorld)) {
	nodes := []perigee.NodeID{"fra-1", "ams-1", "par-1", "mad-1", "wdc-1"}
	simulate(t, nodes, func(inner *world) {
		w := &restingWorld{world: inner}
		w.changeFunction(func(fn *perigee.Function) { fn.Live.Manifest.Reads = "local" })
		w.settled(perigee.GuaranteeMajority)
		w.onFeed.Store(new(func(*http.Request) { w.feeds.Add(1) }))
		w.loseResponse.Store(new(func(r *http.Request) bool {
			if strings.HasPrefix(r.URL.Path, "/state/confirm/") {
				w.confirmations.Add(1)
			}
			return false
		}))

		ctx, cancel := context.WithCancel(w.t.Context())
		var workers sync.WaitGroup
		defer workers.Wait()
		defer cancel()
		workers.Go(func() {
			for backoff.Sleep(ctx, 2*time.Second) {
				for _, id := range nodes {
					w.service(id).groups.KeepCopies(map[string]bool{function: w.isWarm.Load()})
				}
			}
		})
		test(w)
	})
}

// awaitRest makes the nodes warm replicas, and waits until a node has a resting copy with a value.
func (w *restingWorld) awaitRest(node perigee.NodeID, value string) {
	w.t.Helper()
	w.isWarm.Store(true)
	poll.Within(w.t, restTime+time.Minute, "a resting copy with "+value, func() bool {
		time.Sleep(5 * time.Second)
		return w.service(node).groups.ReadReplicas(function)[function].Resting && w.filesWith(node, value) != nil
	})
}

func (w *restingWorld) put(value string) { w.want("fra-1", "PUT", key, value, 204, "") }

// putMebibytes writes about that much, spread over some keys.
func (w *restingWorld) putMebibytes(n, keys int) {
	value := strings.Repeat(rand.Text(), (1<<20)/26)
	for i := range n {
		w.want("fra-1", "PUT", fmt.Sprint(cartURL, "large", i%keys), value, 204, "")
	}
}

func (w *restingWorld) isAsleep() bool {
	return w.service(w.primaryClaim().Node).groups.ReplicaOf(w.View(), function).Status().Asleep
}

func TestRestingCopyGetsWritesAndServesTheFirstRead(t *testing.T) {
	simulateRest(t, func(w *restingWorld) {
		w.put("before the first read")
		w.awaitRest("mad-1", "before the first read")
		for _, value := range []string{"before any read", "during a pause"} {
			w.put(value)
			w.awaitRest("mad-1", value)
			feeds := w.feeds.Load()
			w.read("mad-1").reads(value, true)
			w.read("ams-1").reads(value, true)
			if w.feeds.Load() != feeds {
				w.t.Error("the read has started another feed")
			}
		}
		if w.hasReadReplica("ams-1") || w.hasReadReplica("wdc-1") {
			w.t.Error("a voter or an excluded node has a read replica")
		}
	})
}

func TestRestingCopyAsksForNothingAndLetsItsGroupSleep(t *testing.T) {
	simulateRest(t, func(w *restingWorld) {
		w.put("a value to copy")
		w.until("sleep", w.isAsleep)
		w.isWarm.Store(true)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if !w.isAsleep() {
				w.t.Fatal("the first copy has woken the group")
			}
		}
		w.read("mad-1").reads("a value to copy", true)
		w.awaitRest("mad-1", "a value to copy")
		time.Sleep(time.Minute)

		confirmations, feeds := w.confirmations.Load(), w.feeds.Load()
		time.Sleep(30 * time.Minute)
		confirmations, feeds = w.confirmations.Load()-confirmations, w.feeds.Load()-feeds
		if confirmations > 0 || feeds > 2 || !w.isAsleep() {
			w.t.Errorf("half an hour took %d confirmations and %d feeds; asleep: %t", confirmations, feeds, w.isAsleep())
		}

		if r := w.service("mad-1").groups.Report("").ReadReplicas[function]; !r.Resting || r.Current || r.Problem != "" {
			w.t.Errorf("the report is %+v", r)
		}
		if kept, err := w.service("mad-1").Kept(function); err != nil || len(kept) != 1 || kept[0].Role != KeptRead {
			w.t.Errorf("the function's listing is %+v, %v", kept, err)
		}
		if kept, err := w.service("mad-1").Kept(""); err != nil || len(kept) > 0 {
			w.t.Errorf("the periodic listing has opened the copy: %+v, %v", kept, err)
		}
	})
}

func TestRestingCopyReportsNoProblemWhileItsPrimaryIsUnreachable(t *testing.T) {
	simulateRest(t, func(w *restingWorld) {
		w.put("a value to copy")
		w.awaitRest("mad-1", "a value to copy")
		w.cutOff("mad-1", true)
		w.put("a value that it misses")
		time.Sleep(time.Minute)
		if r := w.service("mad-1").groups.Report("").ReadReplicas[function]; !r.Resting || r.Problem != "" {
			w.t.Errorf("the report is %+v", r)
		}
		w.cutOff("mad-1", false)
		w.awaitRest("mad-1", "a value that it misses")
	})
}

func TestRequestWakesARestingCopyBeforeItsFirstRead(t *testing.T) {
	simulateRest(t, func(w *restingWorld) {
		w.service("mad-1").groups.ExpectReads(function, time.Time{})
		time.Sleep(time.Second)
		if w.hasReadReplica("mad-1") {
			w.t.Fatal("a request without reads has started a copy that is not kept")
		}

		w.put("a value to copy")
		w.awaitRest("mad-1", "a value to copy")
		w.service("mad-1").groups.ExpectReads(function, time.Time{})
		time.Sleep(time.Millisecond)
		if r := w.service("mad-1").groups.Report("").ReadReplicas[function]; r.Resting || !r.Current {
			w.t.Errorf("the report is %+v", r)
		}
	})
}

func TestFirstRequestOfARevisionReadsFromAReadyCopy(t *testing.T) {
	simulateRest(t, func(w *restingWorld) {
		w.put("a value to copy")
		w.awaitRest("mad-1", "a value to copy")
		w.read("mad-1").reads("a value to copy", true)
		time.Sleep(10 * time.Millisecond)

		since, before := time.Now(), w.confirmations.Load()
		for range 3 {
			time.Sleep(time.Millisecond)
			v := w.read("mad-1")
			group.SessionOf(v.ctx, function).RequireSince(since)
			w.service("mad-1").groups.ExpectReads(function, since)
			v.reads("a value to copy", true)
		}
		if asked, waited := w.confirmations.Load()-before, time.Since(since); asked > 2 || waited > 100*time.Millisecond { // one may be periodic
			w.t.Errorf("three requests asked for %d confirmations, and took %s", asked, waited)
		}
	})
}

func TestRestingCopyThatLacksAWriteServesNoRead(t *testing.T) {
	for name, read := range map[string]func(w *restingWorld, bookmark string){
		"plain":     func(w *restingWorld, _ string) { w.read("mad-1").reads("two", false) },
		"max-stale": func(w *restingWorld, _ string) { w.read("mad-1").readsValue("two", "Cache-Control", "max-stale") },
		"bookmark": func(w *restingWorld, bookmark string) {
			v := w.read("mad-1")
			group.SessionOf(v.ctx, function).UseBookmark(bookmark)
			v.reads("two", false)
		},
		"new revision": func(w *restingWorld, _ string) {
			v := w.read("mad-1")
			group.SessionOf(v.ctx, function).RequireSince(time.Now())
			v.reads("two", false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateRest(t, func(w *restingWorld) {
				w.put("the old value")
				if name == "max-stale" { // the confirmations of earlier reads must not outlast the rest
					w.awaitLocal("mad-1", "the old value")
				}
				w.awaitRest("mad-1", "the old value")
				w.feedsStalled.Store(true)
				writer := w.read("ams-1")
				writer.send("PUT", key, "two")
				read(w, group.SessionOf(writer.ctx, function).Bookmark())
			})
		})
	}
}

// readsValue accepts the value from any copy.
func (v visit) readsValue(want string, header ...string) {
	v.t.Helper()
	if status, text, _ := v.send("GET", key, "", header...); status != 200 || text != want {
		v.t.Fatalf("read on %s: %d %q, want %q", v.node, status, text, want)
	}
}

func TestRestingCopyIsErasedAndNotCopiedAgainUntilItIsRead(t *testing.T) {
	const value = "a value that is easy to find"
	forbid := func(w *restingWorld, regions ...string) {
		w.changeFunction(func(fn *perigee.Function) { fn.Placement = &perigee.Policy{Residency: []string{"eu"}, Forbid: regions} })
	}
	for name, c := range map[string]struct{ change, undo func(*restingWorld) }{
		"no warm replica": {
			change: func(w *restingWorld) { w.isWarm.Store(false) },
			undo:   func(*restingWorld) {},
		},
		"excluded": {
			change: func(w *restingWorld) { forbid(w, "mad") },
			undo:   func(w *restingWorld) { forbid(w) },
		},
		"short disk": { // erasing the copy ends the shortage
			change: func(w *restingWorld) { w.setFull("mad-1", true); time.Sleep(reviewTime); w.setFull("mad-1", false) },
			undo:   func(*restingWorld) {},
		},
		"many writes": {
			change: func(w *restingWorld) { w.putMebibytes(18, 1) },
			undo:   func(*restingWorld) {},
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulateRest(t, func(w *restingWorld) {
				w.put(value)
				w.awaitRest("mad-1", value)
				c.change(w)
				time.Sleep(reviewTime)
				feeds := w.feeds.Load()
				time.Sleep(5 * time.Minute)
				if files := w.filesWith("mad-1", value); files != nil || w.hasReadReplica("mad-1") || w.feeds.Load() != feeds {
					w.t.Fatalf("the value is in %v, after %d more feeds", files, w.feeds.Load()-feeds)
				}

				c.undo(w)
				w.awaitLocal("mad-1", value)
			})
		})
	}
}

func TestRestingCopyGivesUpDuringAnImport(t *testing.T) {
	simulateRest(t, func(w *restingWorld) {
		w.put("a value to copy")
		w.awaitRest("mad-1", "a value to copy")
		w.setFull("mad-1", true)
		w.putMebibytes(2, 2)
		time.Sleep(time.Millisecond)
		if w.hasReadReplica("mad-1") {
			w.t.Error("the copy takes writes on a short disk until its next periodic review")
		}
	})
}

func TestLargeStateIsCopiedOnlyForReadsAndThenRests(t *testing.T) {
	need.Long(t)
	simulateRest(t, func(w *restingWorld) {
		w.put("a value of a large state")
		w.putMebibytes(17, 17)
		w.isWarm.Store(true)
		time.Sleep(time.Minute)
		if w.feeds.Load() > 0 {
			w.t.Fatal("large state was copied without a read")
		}

		w.loseResponse.Store(new(func(*http.Request) bool { time.Sleep(100 * time.Millisecond); return false }))
		w.awaitLocal("mad-1", "a value of a large state")
		w.loseResponse.Store(nil)
		w.read("mad-1").reads("a value of a large state", true)
		w.putMebibytes(18, 17) // this would outweigh a small copy
		time.Sleep(restTime + reviewTime)
		if !w.service("mad-1").groups.Report("").ReadReplicas[function].Resting {
			w.t.Error("the copy does not rest")
		}
	})
}

// A large entry arrives later than the response to its write.
func TestDistantCopyWaitsARoundTripForTheRequestsWrite(t *testing.T) {
	simulateLocalReads(t, func(w *world) {
		w.loseResponse.Store(new(func(r *http.Request) bool {
			if strings.HasPrefix(r.URL.Path, "/state/confirm/") {
				time.Sleep(300 * time.Millisecond)
			}
			return false
		}))
		time.Sleep(2 * time.Second)
		w.feedsStalled.Store(true)
		v := w.read("mad-1")
		v.send("PUT", key, "two")
		time.AfterFunc(200*time.Millisecond, func() { w.feedsStalled.Store(false) })
		v.reads("two", true)
	})
}
