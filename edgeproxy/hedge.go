package edgeproxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/replicastats"
	"github.com/perigee-edge/perigee/placement"
)

const (
	hedgeBudgetPerRequest = 0.03 // hedge budget earned per forwarded request
	maxHedgeBudget        = 10   // maximum accumulated budget
	minSamplesForHedging  = 100  // latency samples needed before hedging starts
)

// A hedged request is a second copy of a request, sent to the next node when the first exceeds the 95th percentile
// of latency (Dean and Barroso, "The Tail at Scale", 2013). The first response wins and the other attempt is
// canceled. A budget (hedgeBudgetPerRequest) stops hedging when every request is slow.

// mayHedge reports whether a request may run twice concurrently. It must have no body, and either a safe method or an
// Idempotency-Key.
func mayHedge(r *http.Request, body *replayableBody) bool {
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
	samples int
	p95     time.Duration
}

func (s *latencyEstimator) add(elapsed time.Duration) {
	elapsed = max(elapsed, time.Microsecond)
	step := s.p95/256 + 1
	switch {
	case s.samples == 0:
		s.p95 = elapsed
	case elapsed > s.p95:
		s.p95 = min(elapsed, s.p95+19*step)
	default:
		s.p95 = max(elapsed, s.p95-step)
	}
	s.samples++
}

// recordLatency records the latency of a response from another node and adds to the hedge budget.
func (r *routingState) recordLatency(elapsed time.Duration) {
	r.mu.Lock()
	r.latency.add(elapsed)
	r.hedgeBudget = min(maxHedgeBudget, r.hedgeBudget+hedgeBudgetPerRequest)
	r.mu.Unlock()
}

// hedgeDelay returns the processing time after which a request is hedged, or false if there are too few samples.
func (r *routingState) hedgeDelay() (time.Duration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latency.p95, r.latency.samples >= minSamplesForHedging
}

// allowHedge takes one hedge from the budget. It returns false if the budget is exhausted.
func (r *routingState) allowHedge() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.hedgeBudget < 1 {
		return false
	}
	r.hedgeBudget--
	return true
}

// hedgeCandidate returns the node for a hedged request, or nil if the request must not be hedged.
func (v *requestState) hedgeCandidate(others []placement.Candidate, now time.Time) *placement.Candidate {
	if v.upgrade != nil || v.isSignedURL() {
		return nil
	}
	boundToFirst := v.measurement.region.Probe || v.routeCost.StaysAt() != ""
	if boundToFirst || !mayHedge(v.clientRequest, v.body) {
		return nil
	}
	return v.firstIdleCandidate(others, now)
}

// firstIdleCandidate returns the first peer that is warm, has a free slot and has not failed recently. Hedging to a
// busy node would only add load.
func (v *requestState) firstIdleCandidate(others []placement.Candidate, now time.Time) *placement.Candidate {
	for i := range others {
		c := &others[i]
		if c.Node == v.proxy.cfg.Self || !c.Warm || c.Score.Wait > 0 {
			continue
		}
		if f := v.nodeStats(c.Node, now); !f.Failing && !f.Probe && !f.EjectedUntil.After(now) {
			return c
		}
	}
	return nil
}

// hopAttempt is one attempt to forward a request to a peer. It lasts until the response header arrives.
type hopAttempt struct {
	targetNode   *placement.Candidate
	peerRequest  *peerRequest
	request      *http.Request
	bodyCopies   []io.ReadCloser // readers that request.GetBody has returned
	cancel       context.CancelCauseFunc
	sentAt       time.Time
	resp         *http.Response
	reportedLoad perigee.Load
	err          error
	span         *Span // trace span of the attempt; nil if the request is not traced
}

// send sends the request and waits for the response header.
func (f *hopAttempt) send(hops Hops) {
	f.sentAt = time.Now()
	f.resp, f.reportedLoad, f.err = hops.RoundTrip(f.request.Context(), f.targetNode.Node, f.request)
}

// discard cleans up an attempt that lost a hedge race, and drops its response.
func (f *hopAttempt) discard(m *Metrics) {
	outcome := "outrun"
	var hop *perigee.HopError
	switch {
	case f.err == nil:
		_ = f.resp.Body.Close() // the response is discarded, so the error is irrelevant
	case errors.As(f.err, &hop):
		f.peerRequest.recordRejection(hop, time.Now())
		outcome = string(hop.Code)
	}
	m.requestsForwardedToPeers.WithLabelValues(outcome).Inc()
	f.release()
}

// release closes the attempt's request body, cancels it and removes it from the peer's in-flight count.
func (f *hopAttempt) release() {
	_ = f.request.Body.Close() // the underlying body tracks its own errors
	for _, c := range f.bodyCopies {
		_ = c.Close()
	}
	f.cancel(errHedgeLost)
	f.peerRequest.done()
}

var errHedgeLost = errors.New("hedged request canceled: another node responded first")

// raceWithHedge sends first and, after the delay, the attempt returned by second unless that is nil. The winner is the
// first attempt to get a response, or first if both fail. The loser has finished on return, and is nil if no hedge was
// sent. A redirect or an error status of the hedge wins only if first fails, since its node may be refused by an origin.
func raceWithHedge(hops Hops, first *hopAttempt, after time.Duration, second func() *hopAttempt) (winner, loser *hopAttempt) {
	var (
		mu        sync.Mutex // guards won, firstDone and hedge until hedgeDone is closed
		won       *hopAttempt
		firstDone bool
		hedge     *hopAttempt
		hedgeDone = make(chan struct{})
	)

	timer := time.AfterFunc(after, func() {
		defer close(hedgeDone)
		mu.Lock()
		if !firstDone {
			hedge = second()
		}
		mu.Unlock()
		if hedge == nil {
			return
		}

		hedge.send(hops)
		mu.Lock()
		defer mu.Unlock()
		// Answered means a status below 300, or 304.
		if won == nil && hedge.err == nil && replicastats.StatusOf(hedge.resp.StatusCode) == replicastats.Answered {
			won = hedge
			first.cancel(errHedgeLost)
		}
	})

	first.send(hops)
	mu.Lock()
	firstDone = true
	if won == nil && first.err == nil {
		won = first
		if hedge != nil {
			hedge.cancel(errHedgeLost)
		}
	}
	mu.Unlock()

	if !timer.Stop() {
		<-hedgeDone
	}
	if hedge == nil {
		return first, nil
	}
	onlyHedgeResponded := won == nil && hedge.err == nil
	if won == hedge || onlyHedgeResponded {
		return hedge, first
	}
	return first, hedge
}
