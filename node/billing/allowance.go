package billing

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"
)

// ErrSpent is returned when a request cannot start because the monthly budget is spent.
var ErrSpent = errors.New("the budget of this month is spent")

const (
	allowanceWaitTimeout   = 3 * time.Second // how long a request waits for an allowance from the coordinator
	idleBudgetFraction     = 0.01            // fraction of the budget that idle nodes hold in total
	initialReserveFraction = 0.001           // fraction of the budget that a request reserves while no cost is known
	costEstimateDecay      = 0.9             // weight of the previous cost estimate when a cheaper request ends
	roundingTolerance      = 1e-12           // fraction of the budget that counts as a floating-point rounding error
)

// Allowance holds one node's allowance from a budget. It is safe for concurrent use.
//
// Each in-flight request reserves the estimated cost of a request. Reservations only delay other requests: a request is
// rejected when the money has been spent, never because it is reserved.
type Allowance struct {
	requestAllowance func() // schedules a SpendingReport to the coordinator; must not block

	mu           sync.Mutex // guards the fields below
	reportOnly   bool       // count costs, but never delay or reject a request
	monthlyLimit float64
	nodeCount    int // number of nodes that share the budget
	entry        Entry

	minRequestCost      float64 // fixed price of every request
	costEstimate        float64 // expected cost of a request; 0 until one has cost something
	requestsInFlight    int     // number of running requests that have reserved part of the balance
	ignoredReservations int     // reservations that are ignored so that long requests cannot block all others
	waitingRequests     int     // requests blocked in Take
	changed             chan struct{}

	lastIncreaseRequested float64   // increase requested in the last SpendingReport
	increaseRequestedAt   time.Time // when that increase was requested
	lastIncreaseDenied    bool      // the coordinator granted no allowance in reply to the last request
	budgetExhausted       bool      // the coordinator granted nothing although this allowance was used up

	// These fields record activity since the last periodic check (Allowance.Look).
	rejectedSinceCheck bool
	admittedSinceCheck bool
	spentAtLastCheck   float64
}

// NewAllowance returns the allowance of a node that has already spent the given amount this month. The allowance calls ask when it
// runs low. A soft allowance admits every request and only reports costs to the coordinator.
func NewAllowance(spent float64, soft bool, ask func()) *Allowance {
	return &Allowance{
		requestAllowance: ask,
		reportOnly:       soft,
		entry:            Entry{Spent: spent, Allowed: spent},
		spentAtLastCheck: spent,
		changed:          make(chan struct{}),
	}
}

// Set sets the cluster-wide limit and the number of nodes that share it.
func (p *Allowance) Set(limit float64, nodes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.monthlyLimit, p.nodeCount = limit, max(1, nodes)
}

// SetMinCost sets the fixed price that every request costs, whatever resources it uses.
func (p *Allowance) SetMinCost(cost float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.minRequestCost = cost
}

// Soften switches the allowance to report-only mode: it still counts costs, but admits every request.
func (p *Allowance) Soften() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reportOnly = true
	p.wakeWaiters()
}

// Take admits a request or returns ErrSpent. If it has to wait, it first calls waits, which may be nil. The caller must
// pass the returned reservation to Give when the request ends.
func (p *Allowance) Take(ctx context.Context, waits func()) (reserved float64, err error) {
	var timeout *time.Ticker
	timedOut := false
	for waited := 0; ; waited = 1 {
		p.mu.Lock()
		p.waitingRequests -= waited
		blocked := false
		switch {
		case err != nil:
		case p.canAdmit():
			p.requestsInFlight++
			reserved, p.admittedSinceCheck = p.expectedCost(), true
		case p.reportOnly:
		case p.isEmpty() && (p.budgetExhausted || timedOut):
			err, p.rejectedSinceCheck = ErrSpent, true
		default:
			p.waitingRequests++
			blocked = true
		}
		ask, empty, changed := (p.needsLargerAllowance() && !p.lastIncreaseDenied) || (p.isEmpty() && !p.budgetExhausted), p.isEmpty(), p.changed
		p.mu.Unlock()
		if ask {
			p.requestAllowance()
		}
		if !blocked {
			return reserved, err
		}
		if timeout == nil {
			if waits != nil {
				waits()
			}
			timeout = time.NewTicker(allowanceWaitTimeout)
			defer timeout.Stop()
		}
		timedOut = false
		select {
		case <-changed:
			if !empty {
				timeout.Reset(allowanceWaitTimeout) // time spent waiting for other requests to finish does not count toward the timeout
			}
		case <-timeout.C:
			timedOut = empty
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
}

// Spend adds a cost to this node's spending for the month.
func (p *Allowance) Spend(cost float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.entry.Spent += cost
}

// Give releases a reservation made by Take and updates the estimate with the request's total cost.
func (p *Allowance) Give(reserved, cost float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if reserved > 0 {
		p.requestsInFlight--
	}
	p.costEstimate = max(cost, costEstimateDecay*p.costEstimate+(1-costEstimateDecay)*cost)
	if p.waitingRequests > 0 && (p.canAdmit() || p.isEmpty()) {
		p.wakeWaiters()
	}
}

// SpendingReport returns the next message for the budget coordinator. It requests a larger allowance only if the balance
// is low.
func (p *Allowance) Question(now time.Time) SpendingReport {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.entry.Seq = max(p.entry.Seq+1, now.UnixNano()) // using the clock keeps sequence numbers increasing across restarts
	if p.isEmpty() {
		p.entry.Allowed = p.entry.Spent // give back a remaining allowance that is too small for one request
	}
	q := SpendingReport{Entry: p.entry, Least: p.minBalance() + p.roundingMargin()}
	if !p.needsLargerAllowance() {
		return q
	}
	p.lastIncreaseRequested *= 2
	if now.Sub(p.increaseRequestedAt) > time.Second || p.lastIncreaseRequested < p.idleBalance() {
		p.lastIncreaseRequested = p.idleBalance()
	}
	p.lastIncreaseRequested = min(max(p.lastIncreaseRequested, float64(p.waitingRequests)*p.expectedCost()), max(p.monthlyLimit, p.idleBalance()))
	p.increaseRequestedAt, q.Want = now, p.lastIncreaseRequested
	return q
}

// Answer applies the entry that the budget coordinator returned for q.
func (p *Allowance) Answer(q *SpendingReport, e Entry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case e.Seq == p.entry.Seq && e.Seq == q.Seq:
		p.entry.Allowed = e.Allowed
		p.lastIncreaseDenied = q.Want > 0 && e.Allowed <= q.spentOrGranted()
		p.budgetExhausted = p.lastIncreaseDenied && q.Allowed <= q.Spent
	case e.Seq > p.entry.Seq: // the clock was set back; make sure that the coordinator accepts the next SpendingReport
		p.entry.Seq = e.Seq
	}
	p.wakeWaiters()
}

// Allow raises the allowance to upTo without a grant. It is used while the coordinator is unreachable.
func (p *Allowance) Allow(upTo float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if upTo > p.entry.Allowed {
		p.entry.Allowed = upTo
		p.wakeWaiters()
	}
}

// Release gives up unused allowance because another node has run out. Call Entry afterwards to get the reduced
// allowance for the coordinator.
func (p *Allowance) Release(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isEmpty() && p.waitingRequests > 0 {
		return // a new sequence number would cancel the grant that these requests are waiting for
	}
	// Reservations are estimates, so give up enough for one request even if the whole balance is reserved.
	balance, requests := max(0, p.balance()), float64(p.requestsInFlight)
	keep := min(requests*p.expectedCost(), max(balance-p.expectedCost(), balance/2))
	p.entry.Allowed = p.entry.Spent + min(balance, max(keep, requests*p.minRequestCost))
	p.entry.Seq = max(p.entry.Seq+1, now.UnixNano())
}

// Look must be called every second. It gives up surplus allowance and reports whether to send a SpendingReport to the
// coordinator.
func (p *Allowance) Look() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	idle := p.entry.Spent == p.spentAtLastCheck && p.requestsInFlight == 0
	retry := p.rejectedSinceCheck || p.waitingRequests > 0
	overspent := p.entry.Spent > max(p.entry.Allowed, p.spentAtLastCheck) // the coordinator does not know about this cost yet
	if p.waitingRequests == 0 {
		p.ignoredReservations = 0
	} else if !p.admittedSinceCheck && !p.isEmpty() {
		// Long requests have reserved the whole balance. Admit one more: if it is cheap, the estimate falls.
		p.ignoredReservations = max(0, p.requestsInFlight-int(min(float64(p.requestsInFlight), (p.balance()-p.minBalance())/p.expectedCost())))
		p.wakeWaiters()
	}
	if !retry { // the budget may be raised, so the next request asks the coordinator again
		p.lastIncreaseDenied, p.budgetExhausted = false, false
	}
	p.spentAtLastCheck, p.rejectedSinceCheck, p.admittedSinceCheck = p.entry.Spent, false, false
	if keep := p.entry.Spent + p.idleBalance(); idle && p.entry.Allowed > keep {
		p.entry.Allowed = keep
		return true
	}
	return retry || overspent
}

// Entry returns this node's spending and allowance.
func (p *Allowance) Entry() Entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.entry
}

// The remaining methods require the caller to hold mu.

// wakeWaiters makes blocked requests check the allowance again.
func (p *Allowance) wakeWaiters() {
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *Allowance) canAdmit() bool {
	reserved := max(float64(p.requestsInFlight-p.ignoredReservations)*p.expectedCost(), float64(p.requestsInFlight)*p.minRequestCost)
	return p.balance()-reserved >= p.minBalance()
}

// needsLargerAllowance reports whether to request a larger allowance. It becomes true before requests have to wait.
func (p *Allowance) needsLargerAllowance() bool {
	return p.balance() < (float64(p.requestsInFlight)+1.5)*p.expectedCost()
}

func (p *Allowance) isEmpty() bool { return p.balance() < p.minBalance() }

// balance is the unspent allowance, including reservations.
func (p *Allowance) balance() float64 { return p.entry.Allowed - p.entry.Spent }

// minBalance is the smallest balance that admits a request.
func (p *Allowance) minBalance() float64 {
	return max(p.minRequestCost-2*p.roundingMargin(), p.roundingMargin())
}

// idleBalance is the balance that a node keeps while it has little traffic.
func (p *Allowance) idleBalance() float64 {
	return max(p.monthlyLimit*idleBudgetFraction/float64(max(1, p.nodeCount)), 2*p.expectedCost())
}

func (p *Allowance) expectedCost() float64 {
	if p.costEstimate == 0 {
		return max(p.monthlyLimit*initialReserveFraction, p.minRequestCost, p.roundingMargin())
	}
	return max(p.costEstimate, p.minRequestCost, p.roundingMargin())
}

func (p *Allowance) roundingMargin() float64 {
	return max(p.monthlyLimit*roundingTolerance, math.SmallestNonzeroFloat64)
}
