package edgeproxy

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

const (
	hedgeShare     = 0.03 // hedge budget earned per forwarded request
	maxHedgeBudget = 10   // maximum accumulated budget
	hedgeLearned   = 100  // latency samples needed before hedging starts
)

// A hedge is a second copy of a request, sent to the next node when the first exceeds the 95th percentile of latency
// (Dean and Barroso, "The Tail at Scale", 2013). The first response wins and the other attempt is canceled. A budget
// (hedgeShare) stops hedging when every request is slow.

// mayHedge reports whether a request may run twice concurrently. It must have no body, and either a safe method or an
// Idempotency-Key.
func mayHedge(r *http.Request, body *body) bool {
	switch {
	case body != nil:
		return false
	case r.Method == http.MethodGet, r.Method == http.MethodHead, r.Method == http.MethodOptions:
		return true
	}
	return r.Header.Get("Idempotency-Key") != ""
}

// latencyEstimator tracks the 95th percentile of a function's latency on other nodes, excluding network time. Each
// sample moves the estimate by a small fraction, with upward steps 19 times as large as downward ones.
type latencyEstimator struct {
	n   int
	p95 time.Duration
}

func (s *latencyEstimator) add(took time.Duration) {
	took = max(took, time.Microsecond)
	step := s.p95/256 + 1
	switch {
	case s.n == 0:
		s.p95 = took
	case took > s.p95:
		s.p95 = min(took, s.p95+19*step)
	default:
		s.p95 = max(took, s.p95-step)
	}
	s.n++
}

// recordLatency records the latency of a response from another node and adds to the hedge budget.
func (r *route) recordLatency(took time.Duration) {
	r.mu.Lock()
	r.latency.add(took)
	r.hedges = min(maxHedgeBudget, r.hedges+hedgeShare)
	r.mu.Unlock()
}

// hedgeDelay returns the processing time after which a request is hedged, or false if there are too few samples.
func (r *route) hedgeDelay() (time.Duration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latency.p95, r.latency.n >= hedgeLearned
}

// allowHedge takes one hedge from the budget. It returns false if the budget is exhausted.
func (r *route) allowHedge() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.hedges < 1 {
		return false
	}
	r.hedges--
	return true
}

// hedgeCandidate returns the node for a hedged request, or nil if the request must not be hedged.
func (v *requestState) hedgeCandidate(others []placement.Candidate, now time.Time) *placement.Candidate {
	if v.up != nil || !mayHedge(v.in, v.body) {
		return nil
	}
	return v.idleCandidate(others, now)
}

// idleCandidate returns the first peer that is warm, has a free slot and has not failed recently. Hedging to a busy
// node would only add load.
func (v *requestState) idleCandidate(others []placement.Candidate, now time.Time) *placement.Candidate {
	for i := range others {
		c := &others[i]
		if c.Node != v.proxy.cfg.Self && c.Warm && c.Score.Wait == 0 && !v.nodeFacts(c.Node, now).EjectedUntil.After(now) {
			return c
		}
	}
	return nil
}

// hopAttempt is one request to one node, until its response header arrives.
type hopAttempt struct {
	to     *placement.Candidate
	trip   *peerRequest
	out    *http.Request
	cancel context.CancelCauseFunc
	sent   time.Time
	resp   *http.Response
	load   perigee.Load
	err    error
	span   *Span // nil = not traced
}

// send sends the request and waits for the response header.
func (f *hopAttempt) send(hops Hops) {
	f.sent = time.Now()
	f.resp, f.load, f.err = hops.RoundTrip(f.out.Context(), f.to.Node, f.out)
}

// discard cleans up an attempt that lost a hedge race, and drops its response.
func (f *hopAttempt) discard(m *Metrics) {
	outcome := "outrun"
	var hop *perigee.HopError
	switch {
	case f.err == nil:
		_ = f.resp.Body.Close() // nothing was read
	case errors.As(f.err, &hop):
		f.trip.refused(hop, time.Now())
		outcome = string(hop.Code)
	}
	m.hops.WithLabelValues(outcome).Inc()
	f.end()
}

// end releases the attempt's resources.
func (f *hopAttempt) end() {
	_ = f.out.Body.Close() // the underlying body tracks its own errors
	f.cancel(errHedgeLost)
	f.trip.done()
}

var errHedgeLost = errors.New("another node answered first")

// raceWithHedge sends first and, after the delay, the attempt returned by second unless that is nil. The winner is the
// first attempt to get a response, or first if both fail. The loser has finished on return, and is nil if no hedge was
// sent.
func raceWithHedge(hops Hops, first *hopAttempt, after time.Duration, second func() *hopAttempt) (winner, loser *hopAttempt) {
	var (
		mu    sync.Mutex // guards won, over and late until ended is closed
		won   *hopAttempt
		over  bool // the first attempt has finished
		late  *hopAttempt
		ended = make(chan struct{})
	)
	timer := time.AfterFunc(after, func() {
		defer close(ended)
		mu.Lock()
		if !over {
			late = second()
		}
		mu.Unlock()
		if late == nil {
			return
		}
		late.send(hops)
		mu.Lock()
		defer mu.Unlock()
		if won == nil && late.err == nil {
			won = late
			first.cancel(errHedgeLost)
		}
	})
	first.send(hops)
	mu.Lock()
	over = true
	if won == nil && first.err == nil {
		won = first
		if late != nil {
			late.cancel(errHedgeLost)
		}
	}
	mu.Unlock()
	if !timer.Stop() {
		<-ended
	}
	if won != nil && won == late {
		return late, first
	}
	return first, late
}
