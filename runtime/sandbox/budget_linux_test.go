package sandbox

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// budgetTest runs requests of 8 MiB each in a budget of 64 MiB, with simulated time.
type budgetTest struct {
	*sharingTest
	requests sync.WaitGroup
	wake     chan struct{}
	aborted  atomic.Int64 // requests that could not continue
}

func withBudget(t *testing.T, f func(*budgetTest)) {
	outer := newSharingTest(t)
	synctest.Test(t, func(t *testing.T) {
		f(&budgetTest{sharingTest: &sharingTest{t, outer.engine, outer.module}, wake: make(chan struct{})})
	})
}

// request starts a request that runs f, and returns once that blocks. The result is the request's context, or nil if it
// was refused.
func (s *budgetTest) request(m *Module, f func(context.Context, *Instance)) context.Context {
	i, err := m.Wait(s.Context(), true)
	if errors.Is(err, ErrMemory) {
		return nil
	}
	ctx, abort := context.WithCancel(s.Context())
	i.OnPreempt(abort)
	if err := i.Start(i.Begin(ctx, 0)); err != nil {
		s.Fatal(err)
	}
	s.requests.Go(func() {
		defer func() {
			p := recover()
			if p == ErrMemory {
				s.aborted.Add(1)
			} else if p != nil && p != context.Canceled {
				s.Error(p)
			}
			i.End(p == nil && ctx.Err() == nil)
		}()
		f(ctx, i)
	})
	synctest.Wait()
	return ctx
}

// fill starts requests until one is refused.
func (s *budgetTest) fill(m *Module, f func(context.Context, *Instance)) (started []context.Context) {
	for ctx := s.request(m, f); ctx != nil; ctx = s.request(m, f) {
		started = append(started, ctx)
	}
	return started
}

// compute stands for a guest that runs until finish.
func (s *budgetTest) compute(ctx context.Context, _ *Instance) {
	select {
	case <-s.wake:
	case <-ctx.Done():
	}
}

func (s *budgetTest) wait(ctx context.Context, i *Instance) {
	i.Await(ctx, func() { s.compute(ctx, i) })
}

func (s *budgetTest) finish() {
	close(s.wake)
	s.requests.Wait()
}

func writePages(i *Instance, size uint32) {
	b, _ := i.Memory().Read(0, size)
	for at := 0; at < len(b); at += int(blockBytes) {
		b[at] = 1
	}
}

func TestWaitingInstanceIsChargedOnlyForItsPrivatePages(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		images := s.charged()
		s.request(m, func(ctx context.Context, i *Instance) {
			writePages(i, 1<<20)
			s.wait(ctx, i)
			if got := s.charged() - images; got != testEngineMemoryBytes {
				s.Errorf("after its wait, the instance is charged %d bytes", got)
			}
		})
		time.Sleep(2 * measureInterval)
		if got := s.charged() - images; got != 1<<20+idleInstanceOverheadBytes {
			s.Errorf("a waiting instance that wrote 1 MiB is charged %d bytes", got)
		}
		s.finish()
	})
}

func TestWaitingInstancesThatAllWakeAndWriteStayWithinBudget(t *testing.T) {
	for name, tc := range map[string]struct {
		hold      time.Duration
		someAbort bool
	}{"briefly": {10 * time.Millisecond, false}, "for long": {time.Minute, true}} {
		t.Run(name, func(t *testing.T) {
			withBudget(t, func(s *budgetTest) {
				m, _ := s.load("a")
				neighbour, _ := s.load("b")
				var written atomic.Int64
				started := s.fill(m, func(ctx context.Context, i *Instance) {
					s.wait(ctx, i)
					writePages(i, testEngineMemoryBytes)
					if total := written.Add(testEngineMemoryBytes); total > m.memoryAccount.limit {
						s.Errorf("%d MiB are written at once", total>>20)
					}
					i.Await(ctx, func() { time.Sleep(tc.hold) })
					written.Add(-testEngineMemoryBytes)
				})
				close(s.wake)
				synctest.Wait()
				if began := time.Now(); s.request(neighbour, s.compute) == nil || time.Since(began) > 0 {
					s.Error("the neighbour was refused or delayed")
				}
				s.requests.Wait()
				if len(started) < 50 || s.aborted.Load() > 0 != tc.someAbort {
					s.Errorf("%d requests waited, and %d could not continue", len(started), s.aborted.Load())
				}
			})
		})
	}
}

func TestModuleWithinItsSharePreemptsNewestInstancesOfLargest(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		a, _ := s.load("a")
		b, _ := s.load("b")
		c, _ := s.load("c")
		first, second := s.fill(a, s.compute), s.fill(b, s.compute)
		if len(first) != 5 || len(second) != 3 {
			s.Fatalf("the modules started %d and %d requests, want 5 and 3", len(first), len(second))
		}
		if began := time.Now(); s.request(c, s.compute) == nil || time.Since(began) > 30*time.Millisecond {
			s.Errorf("a third module was refused, or waited for %v", time.Since(began))
		}
		for n, ctx := range append(first, second...) {
			if preempted := ctx.Err() != nil; preempted != (n == 3 || n == 4) {
				s.Errorf("request %d: preempted is %t", n, preempted)
			}
		}
		s.finish()
	})
}

func TestModulesAboveTheirShareLeaveHeadroom(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		a, _ := s.load("a")
		b, _ := s.load("b")
		c, _ := s.load("c")
		for s.request(a, s.compute) != nil && s.request(b, s.compute) != nil {
		}
		if began := time.Now(); s.request(c, s.compute) == nil || time.Since(began) > 0 {
			s.Error("a third module was refused or delayed")
		}
		s.finish()
	})
}

func TestInstancesThatAllNeedToGrowLoseOnlyOne(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		var denied atomic.Int64
		s.fill(m, func(ctx context.Context, i *Instance) {
			s.compute(ctx, i)
			if _, ok := i.Memory().Grow(testEngineMemoryBytes / pageBytes); !ok {
				denied.Add(1)
			}
		})
		s.finish()
		if denied.Load() != 1 {
			s.Errorf("%d instances could not grow, want 1", denied.Load())
		}
	})
}

func TestClaimGetsMemoryOfInstancesThatBeginToWaitJustBeforeItIsQueued(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		computed := make(chan struct{})
		s.fill(m, func(ctx context.Context, i *Instance) {
			<-computed
			s.wait(ctx, i)
		})
		defer s.finish()
		close(computed)
		synctest.Wait()
		i, err := m.acquire(true, func(c claim) bool { return c.wait(nil) })
		if err != nil {
			s.Fatal(err)
		}
		i.End(false)
	})
}

func TestWaitLongOutlastsInstancesThatWakeTogether(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		s.fill(m, func(ctx context.Context, i *Instance) {
			s.wait(ctx, i)
			time.Sleep(admitWait / 4)
		})
		defer s.requests.Wait()
		if m.ExpectsMemory() {
			s.Error("instances that only wait are expected to release memory")
		}
		close(s.wake)
		synctest.Wait()
		if !m.ExpectsMemory() || s.request(m, s.compute) != nil {
			s.Error("want the instances to take turns for longer than Wait waits")
		}
		i, err := m.WaitLong(s.Context())
		if err != nil {
			s.Fatal(err)
		}
		i.End(false)
	})
}

func TestFurtherInstancesOfBusyModuleShareFlatImage(t *testing.T) {
	s := newSharingTest(t)
	m, want := s.load("a")
	m.instances.Add(flatImageFrom)
	s.scribble(m, want)
	first, written := s.start(m, want)
	second, other := s.start(m, want)
	written[0], written[1<<20] = 1, 1
	if first.flatImage == nil || first.flatImage != second.flatImage || first.mappings != addressSpaceMappings || !bytes.Equal(other, want) {
		t.Error("want isolated instances that map one flat image")
	}
	first.End(true)
	second.End(true)
}

func TestBurstOfHostBuffersTakesTurns(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		for range 3 {
			s.request(m, func(ctx context.Context, i *Instance) {
				s.compute(ctx, i)
				if !i.Take(16 << 20) {
					s.Error("a buffer was refused, although other requests were about to release theirs")
				}
				time.Sleep(100 * time.Millisecond)
			})
		}
		s.finish()
		time.Sleep(time.Minute) // for the last collection
	})
}

func TestGuestThatWaitsForHostMemoryHoldsNoTimeSlice(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		a, _ := s.load("a")
		b, _ := s.load("b")
		defer time.Sleep(time.Minute) // for the collection
		defer s.finish()
		s.fill(a, s.compute)
		s.request(b, func(ctx context.Context, i *Instance) {
			i.awaitTimeSlice(ctx)
			if !i.Take(s.engine.memoryBudget.freeBytes()+1) || i.turn.Held() {
				s.Errorf("denied: %q; holds a time slice: %t", i.Denied(), i.turn.Held())
			}
		})
		time.Sleep(time.Second)
	})
}

func TestRefusedHostMemoryIsAttributedToTheNode(t *testing.T) {
	withBudget(t, func(s *budgetTest) {
		m, _ := s.load("a")
		s.request(m, func(_ context.Context, i *Instance) {
			if i.TakeBeside(60<<20) || !strings.HasSuffix(i.Denied(), ErrMemory.Error()) {
				s.Errorf("denied: %q", i.Denied())
			}
		})
		s.finish()
	})
}
