// Package timeslice divides a node's CPU time among its functions. Only one computation per CPU runs at a time, so other
// goroutines never queue behind more than one.
//
// The next time slice goes to the function that has had the least CPU time, however many computations it runs (start-time
// fair queueing; Goyal, Vin and Cheng, SIGCOMM 1996). A function may use all the time that the others leave. Within a
// function, the computation with the fewest slices so far goes first (least attained service), so that a request does not
// wait for every infinite loop. Every fourth slice goes to the oldest waiter, to prevent starvation.
//
// The package starts no goroutines.
package timeslice

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

const (
	// Length is how long a computation runs before others get a turn. Longer slices do not raise the throughput, and they
	// add to the latency of other requests.
	Length = 500 * time.Microsecond

	// maxCredit is the CPU time that a function can save up. It lets an occasional request run ahead of busy functions.
	maxCredit = 50 * time.Millisecond
	// maxDebt limits how far a function can get ahead. Slices are measured by the wall clock, so a pause of the whole
	// machine would otherwise starve the functions that happened to run.
	maxDebt = 250 * time.Millisecond
)

// Scheduler hands out time slices. It is safe for concurrent use.
type Scheduler struct {
	network *networkPoller // may be nil

	mu          sync.Mutex // guards the fields below, and the accounts
	freeCPUs    int
	accounts    map[accountKey]*account // idle ones are dropped after each period
	queued      []*account              // those with waiters
	virtualTime time.Duration           // the highest at which an account was given a slice
	meter       meter
}

type accountKey struct {
	function string
	startup  bool
}

// account is the state of one Share.
type account struct {
	virtualTime time.Duration // its CPU time, kept within maxCredit and maxDebt of the Scheduler's
	used        time.Duration // in the current period
	running     int
	waiting     []waiter // oldest first
	grants      int      // slices granted to waiters
}

type waiter struct {
	priorSlices int
	granted     chan struct{} // closed when the waiter is granted a slice
}

// New returns a Scheduler that lets the given number of computations run at a time.
func New(cpus int) *Scheduler {
	return &Scheduler{freeCPUs: cpus, accounts: map[accountKey]*account{}, meter: meter{began: time.Now()}}
}

// PollNetwork makes computations look for network events between their slices, until Close. Call it before the first Turn.
func (s *Scheduler) PollNetwork() (err error) {
	s.network, err = newNetworkPoller()
	return err
}

// Close releases the descriptors of PollNetwork.
func (s *Scheduler) Close() error {
	if s.network == nil {
		return nil
	}
	return s.network.close()
}

// accountLocked returns the account of a function that is about to compete.
func (s *Scheduler) accountLocked(key accountKey) *account {
	a := s.accounts[key]
	if a == nil {
		a = &account{virtualTime: -maxCredit}
		s.accounts[key] = a
	}
	a.virtualTime = max(a.virtualTime, s.virtualTime-maxCredit)
	return a
}

func (s *Scheduler) chargeLocked(key accountKey, used time.Duration, now time.Time) {
	a := s.accountLocked(key)
	a.virtualTime = min(a.virtualTime+used, s.virtualTime+maxDebt)
	a.used += used
	s.measureLocked(now)
}

// advanceLocked records that an account begins a slice. Time that nobody else wanted thus never counts as a debt.
func (s *Scheduler) advanceLocked(a *account) { s.virtualTime = max(s.virtualTime, a.virtualTime) }

// nextLocked returns the waiting account with the least CPU time, or nil.
func (s *Scheduler) nextLocked() *account {
	if len(s.queued) == 0 {
		return nil
	}
	return slices.MinFunc(s.queued, func(a, b *account) int { return cmp.Compare(a.virtualTime, b.virtualTime) })
}

// releaseLocked passes a CPU on from an account to the next waiter.
func (s *Scheduler) releaseLocked(from *account) {
	from.running--
	a := s.nextLocked()
	if a == nil {
		s.freeCPUs++
		return
	}
	a.running++
	a.grants++
	s.advanceLocked(a)
	first := 0
	if a.grants%4 != 0 {
		for i, w := range a.waiting {
			if w.priorSlices < a.waiting[first].priorSlices {
				first = i
			}
		}
	}
	close(a.waiting[first].granted)
	s.dequeueLocked(a, first)
}

func (s *Scheduler) enqueueLocked(a *account, w waiter) {
	if len(a.waiting) == 0 {
		s.queued = append(s.queued, a)
	}
	a.waiting = append(a.waiting, w)
}

func (s *Scheduler) dequeueLocked(a *account, i int) {
	a.waiting = slices.Delete(a.waiting, i, i+1)
	if len(a.waiting) == 0 {
		s.queued = slices.DeleteFunc(s.queued, func(b *account) bool { return a == b })
	}
}
