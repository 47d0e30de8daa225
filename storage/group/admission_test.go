package group

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var megabyte = PendingWrite{Function: "shop", Stores: "buckets", Bytes: 1e6}

// slowGroup stores one write after another, and records what happens to them.
type slowGroup struct {
	perWrite, roundTrip time.Duration

	mu       sync.Mutex
	freeAt   time.Time
	commits  []time.Duration // from sending to confirmation
	refusals []time.Duration // from arrival to refusal
}

// offer issues writes on the nodes in turn, and returns the time until the last one has ended.
func (g *slowGroup) offer(nodes []Service, count int, interval time.Duration) time.Duration {
	var writes sync.WaitGroup
	began := time.Now()
	for i := range count {
		writes.Go(func() { g.write(&nodes[i%len(nodes)]) })
		time.Sleep(interval)
	}
	writes.Wait()
	return time.Since(began)
}

func (g *slowGroup) write(s *Service) {
	arrived := time.Now()
	done, err := s.Admit(context.Background(), megabyte)
	g.mu.Lock()
	if err != nil {
		g.refusals = append(g.refusals, time.Since(arrived))
		g.mu.Unlock()
		return
	}
	wait := max(0, time.Until(g.freeAt)) + g.perWrite
	g.freeAt, g.commits = time.Now().Add(wait), append(g.commits, wait+g.roundTrip)
	g.mu.Unlock()
	time.Sleep(wait + g.roundTrip)
	done()
}

func TestExcessWritesAreRefusedBeforeSentOnesTimeOut(t *testing.T) {
	for _, c := range []struct{ nodes, perSecond int }{{1, 20}, {3, 20}, {3, 3}, {3, 200}, {20, 20}} {
		synctest.Test(t, func(t *testing.T) {
			nodes, g := make([]Service, c.nodes), slowGroup{perWrite: time.Second / time.Duration(c.perSecond)}
			took := g.offer(nodes, 120*c.perSecond, g.perWrite/2)
			if slowest := slices.Max(g.commits); slowest >= failoverWait {
				t.Errorf("%+v: a write was in flight for %v", c, slowest)
			}
			if busy := time.Duration(len(g.commits)) * g.perWrite; busy < took*95/100 {
				t.Errorf("%+v: the group was busy for %v of %v", c, busy, took)
			}
			slices.Sort(g.refusals)
			if median := g.refusals[len(g.refusals)/2]; median > overloadWait {
				t.Errorf("%+v: the median refusal took %v", c, median)
			}
			s := &nodes[0]
			if got := s.Overloads(time.Now()); !slices.Equal(got, []Overload{{"shop", "buckets"}}) {
				t.Errorf("%+v: overloads are %v", c, got)
			}
			time.Sleep(refusalMemory + time.Second)
			got := s.Overloads(time.Now())
			s.admission.expire(time.Now())
			if len(got)+len(s.admission.windows) > 0 {
				t.Errorf("%+v: %v and %d windows remain", c, got, len(s.admission.windows))
			}
		})
	}
}

func TestBurstIsAbsorbedAlsoAfterAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, g := make([]Service, 1), slowGroup{perWrite: 50 * time.Millisecond, roundTrip: 200 * time.Millisecond}
		for range 2 {
			g.refusals = nil
			if took := g.offer(nodes, 140, 0); len(g.refusals) > 0 || took > 7500*time.Millisecond {
				t.Errorf("seven seconds of writes took %v, and %d were refused", took, len(g.refusals))
			}
			g.offer(nodes, 1000, 0)
			time.Sleep(overloadMemory)
		}
	})
}

func TestFullWindowHoldsUpOnlyItsOwnWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Service
		admit := func(w PendingWrite) func() {
			done, err := s.Admit(t.Context(), w)
			if err != nil {
				t.Fatalf("%+v: %v", w, err)
			}
			return done
		}
		done := admit(PendingWrite{Function: "shop", Stores: "buckets", Bytes: 2 * maxWriteWindow})
		admit(PendingWrite{Function: "shop", Stores: "buckets", Bytes: 100})
		admit(PendingWrite{Function: "shop", Stores: "blob stores", Bytes: 1e6})
		admit(PendingWrite{Function: "blog", Stores: "buckets", Bytes: 1e6})

		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		_, err := s.Admit(ctx, megabyte)
		if refusal, ok := errors.AsType[*StatusError](err); !ok || refusal.Status != http.StatusServiceUnavailable || ctx.Err() != nil {
			t.Errorf("got %v, want a refusal before the deadline", err)
		}
		cancel()
		if _, err := s.Admit(ctx, megabyte); !errors.Is(err, context.Canceled) {
			t.Errorf("a canceled write got %v", err)
		}

		time.AfterFunc(2*burstWait, done)
		admit(PendingWrite{Function: "shop", Stores: "buckets", Bytes: 1e6, Continues: true})()
		if w := s.admission.windowFor(megabyte); w.inFlight != 0 || w.waiting.Len() != 0 {
			t.Errorf("%d bytes are still in flight, and %d writes wait", w.inFlight, w.waiting.Len())
		}
	})
}

func TestObjectCallsWaitForPermitsAndForEarlierCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Service
		ctx := t.Context()
		callDone, _ := s.AdmitObjectCall(ctx, "shop", 2*maxWriteWindow)
		commitDone, err := s.Admit(ctx, PendingWrite{Function: "shop", Stores: ObjectStores, Bytes: 2 * maxWriteWindow})
		if err != nil {
			t.Fatalf("a call's own permit blocks its commit: %v", err)
		}
		if _, err := s.AdmitObjectCall(ctx, "shop", 1e6); err == nil || len(s.Overloads(time.Now())) != 1 {
			t.Errorf("an excess call got %v, and the overloads are %v", err, s.Overloads(time.Now()))
		}
		callDone()
		began := time.Now()
		time.AfterFunc(time.Second, commitDone)
		if _, err := s.AdmitObjectCall(ctx, "shop", 1e6); err != nil || time.Since(began) != time.Second {
			t.Errorf("behind a commit of one second, a call got %v after %v", err, time.Since(began))
		}
	})
}
