package timeslice

import (
	"context"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func newTurn(s *Scheduler, function string) *Turn {
	return &Turn{Share: Share{Scheduler: s, Function: function}}
}

// A waiter that gives up must not consume a time slice.
func TestWaitingGuestsGetCPUTimeInArrivalOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(1)
		first := newTurn(s, "f")
		if !first.Next(t.Context(), 0) {
			t.Fatal("the first turn is free")
		}
		var order []int
		for n := range 4 {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if n == 1 {
				time.AfterFunc(time.Millisecond, cancel)
			}
			go func() {
				if turn := newTurn(s, "f"); turn.Next(ctx, 0) {
					order = append(order, n)
					time.Sleep(time.Millisecond)
					turn.End()
				} else if n != 1 {
					t.Errorf("%d got none", n)
				}
			}()
			synctest.Wait()
		}
		time.Sleep(2 * time.Millisecond)
		if !first.Next(t.Context(), 0) {
			t.Error("it did not come back")
		}
		first.End()
		if len(order) != 3 || order[0] != 0 || order[1] != 2 || order[2] != 3 {
			t.Errorf("order %v", order)
		}
		if s.freeCPUs != 1 || len(s.queued) != 0 {
			t.Errorf("%d free, %d wait", s.freeCPUs, len(s.queued))
		}
	})
}

func TestSchedulerFavoursShortGuestsWithoutStarvation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(1)
		first := newTurn(s, "f")
		first.Next(t.Context(), 0)
		var order []int
		for _, had := range []int{9, 8, 0, 3, 3, 1, 7} {
			go func() {
				if turn := newTurn(s, "f"); turn.Next(t.Context(), had) {
					order = append(order, had)
					turn.End()
				}
			}()
			synctest.Wait()
		}
		first.End()
		synctest.Wait()
		if want := []int{0, 1, 3, 9, 3, 7, 8}; !slices.Equal(order, want) {
			t.Errorf("order %v, want %v", order, want)
		}
	})
}

// workload is a number of endless computations.
type workload struct {
	count int
	slice time.Duration
	waits bool // each slice is followed by a wait, after which the computation ranks as a new one
}

func (w workload) start(t *testing.T, s *Scheduler, function string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for range w.count {
		all.Go(func() {
			turn := newTurn(s, function)
			defer turn.End()
			for n := 0; ctx.Err() == nil && turn.Next(ctx, n); n++ {
				time.Sleep(w.slice)
				if w.waits {
					turn.End()
					n = 0
				}
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

func TestFunctionsShareCPUTimeEqually(t *testing.T) {
	for name, neighbour := range map[string]workload{
		"loops":       {count: 40, slice: Length},
		"events":      {count: 40, slice: Length, waits: true},
		"long slices": {count: 40, slice: 20 * Length},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := New(1)
				expect := func(function string, want float64) {
					t.Helper()
					u := s.Usage()
					if got := u.ByFunction[function].Seconds() / period.Seconds(); math.Abs(got-want) > 0.03 || u.Contention < 0.99 {
						t.Errorf("%s had %.2f of the time, want %.2f; contention %.2f", function, got, want, u.Contention)
					}
				}
				defer neighbour.start(t, s, "neighbour")()
				time.Sleep(period)
				expect("neighbour", 1)
				defer workload{count: 1, slice: Length}.start(t, s, "victim")()
				time.Sleep(period)
				expect("victim", 0.5)
				expect("neighbour", 0.5) // it owes nothing for the time that it had alone
			})
		})
	}
}

func TestStartupGetsItsTimeBesideShortWorkOfItsFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slices = 1000
		s := New(1)
		defer workload{count: 40, slice: Length, waits: true}.start(t, s, "f")()
		time.Sleep(period)

		began := time.Now()
		startup := &Turn{Share: Share{Scheduler: s, Function: "f", Startup: true}}
		for n := range slices {
			startup.Next(t.Context(), n)
			time.Sleep(Length)
		}
		startup.End()
		if took := time.Since(began); took > 2*slices*Length {
			t.Errorf("%v of computing took %v", slices*Length, took)
		}

		time.Sleep(period - time.Since(began))
		if used := s.Usage().ByFunction["f"]; used < period*99/100 {
			t.Errorf("the function has used %v of %v", used, period)
		}
	})
}

func TestDelayBesideBusyFunctionDependsOnOwnUse(t *testing.T) {
	for _, c := range []struct{ charged, least, most time.Duration }{
		{0, 0, Length},
		{maxCredit + 100*time.Millisecond, 100 * time.Millisecond, 130 * time.Millisecond},
		{time.Hour, maxDebt, maxDebt + 30*time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			const sliceCount = 40
			s := New(1)
			defer workload{count: 100, slice: Length}.start(t, s, "neighbour")()
			time.Sleep(2 * maxCredit)
			turn, began := newTurn(s, "f"), time.Now()
			defer turn.End()
			turn.Share.Charge(c.charged)
			for n := range sliceCount {
				turn.Next(t.Context(), n)
				time.Sleep(Length)
			}
			if delay := time.Since(began) - sliceCount*Length; delay < c.least || delay > c.most {
				t.Errorf("after a charge of %v: delayed by %v, want %v to %v", c.charged, delay, c.least, c.most)
			}
		})
	}
}

func TestIdleFunctionsAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(1)
		stop := workload{count: 2, slice: Length}.start(t, s, "f")
		time.Sleep(period / 10)
		stop()
		time.Sleep(period)
		if u := s.Usage(); u.Contention < 0.08 || u.Contention > 0.1 {
			t.Errorf("contention %.2f after a short burst", u.Contention)
		}
		time.Sleep(period)
		if u := s.Usage(); u.Contention != 0 || len(u.ByFunction)+len(s.accounts) > 0 || s.freeCPUs != 1 {
			t.Errorf("usage %v, %d accounts, %d free CPUs", u, len(s.accounts), s.freeCPUs)
		}
	})
}
