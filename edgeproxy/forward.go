package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/placement"
)

// tryCandidates tries candidate nodes until one responds. Otherwise it returns the error of the last attempt, or the
// placement refusal if there was no candidate.
func (v *requestState) tryCandidates(ctx context.Context) error {
	v.functionRouting = v.proxy.functionRouting.getOrCreate(v.fn, v.view.Desired.Functions)
	v.functionRouting.countRequest()
	v.findRouteCost(v.clientRequest)
	v.beginMeasurement()

	search := candidateSearch{demand: v.placementInput()}
	for {
		now := time.Now()
		candidates, refusal := v.findCandidates(&search.demand, now)
		if refusal != nil {
			if v.awaitCandidates(ctx, &search, refusal) {
				continue
			}
			v.measurement.cancel()
			if v.clientRequest.Context().Err() != nil {
				return errClientGone
			}
			return cmp.Or(search.lost, error(&placementRefusalError{refusal}))
		}

		if first := candidates[0].Node; v.isServerNodeLost(first, now) {
			search.noteFailure(first, nil)
			search.metOutage = search.metOutage || v.proxy.mayReturn(first)
			continue
		}

		v.warmUpLocally(candidates)
		v.wakeNearer(candidates)
		candidates, v.staysAtPrimary = v.orderCandidates(candidates, search.demand, now)

		node, err := v.tryFirstCandidate(ctx, candidates, now)
		if err == nil && v.response.replaying.Load() {
			err = errReplay
		}
		if err != nil {
			err = v.rootCause(ctx, err)
		}
		v.endMeasurement(&candidates[0], node, err)
		if err == nil {
			return nil
		}

		outage := v.proxy.isShortOutage(err)
		if !v.allowFailover(err, outage) {
			return err
		}

		search.noteFailure(node, err)
		v.response.discardHeaders()
		v.resetReceipt()
		search.metOutage = search.metOutage || outage
		if v.mayRetryServerNode(node, err) {
			search.metOutage = true
			v.awaitUnreachable(ctx, &search) // if it declines, the standby is next
		}
		if v.attempts >= maxAttemptsPerRequest && !v.awaitUnreachable(ctx, &search) {
			return err
		}
		v.proxy.metrics.retries.Inc()
	}
}

// serverNodeWait is about how long the cluster takes to declare a node dead.
const serverNodeWait = 3 * time.Second

// mayRetryServerNode reports whether a request should try the node of a server's instance again after a failed attempt. A lost
// connection must not start a second instance, which would lack the sessions.
func (v *requestState) mayRetryServerNode(node perigee.NodeID, err error) bool {
	now := time.Now()
	hasTime := now.Sub(v.startedAt) < serverNodeWait
	return v.isForOneServer() && !isExplicitRejection(err) && hasTime && !v.isServerNodeLost(node, now)
}

// isServerNodeLost reports whether requests have already waited serverNodeWait for the node of a server's instance. Later
// ones then go to the standby at once, until a dial in the background succeeds.
func (v *requestState) isServerNodeLost(node perigee.NodeID, now time.Time) bool {
	return v.isForOneServer() && v.proxy.peers.silence(node, now) >= serverNodeWait && !v.proxy.reconnect(node)
}

func (v *requestState) isForOneServer() bool {
	return manifest.IsServer(&v.fn.Live.Manifest) && manifest.HasOneInstance(v.fn)
}

// waitsForSlowNode reports whether giving up on the current attempt would fail the request. A server's node gets a second
// attempt, and a new connection finds out twice as soon as an open one that the node is gone.
func (v *requestState) waitsForSlowNode() bool {
	return v.isLastCandidate && (v.attempts > 1 || !v.isForOneServer())
}

// allowFailover reports whether another node may be tried after a failed attempt, and charges the retry budget for it.
func (v *requestState) allowFailover(err error, outage bool) bool {
	attempts := v.attempts
	if outage {
		attempts = 1 // waiting, not counting, limits the attempts
	}
	if !mayRetry(failedAttempt{err, attempts, v.response.headerWritten(), reqctx.IsIdempotent(v.clientRequest), v.body.state()}) {
		return false
	}

	// The budget limits the load that retries add. An attempt that cannot have started has added none, and the second one at a
	// server's node only replaces a wait.
	unstarted := isExplicitRejection(err) || (outage && !isUnresponsive(err))
	replacesWait := isUnresponsive(err) && v.attempts == 1 && v.isForOneServer()
	if !unstarted && !replacesWait && !v.functionRouting.allowRetry() {
		v.proxy.metrics.retryBudgetExhausted.Inc()
		return false
	}

	hop, refused := errors.AsType[*perigee.HopError](err)
	if !refused || hop.Code != perigee.RefusedOverloaded {
		return true
	}
	v.lastOverload = hop

	// On another node, a transaction would only hold the write lock for longer, and a second instance would lack the sessions.
	isBusy := hop.Limit == LimitConcurrency || (hop.Limit == LimitNodeProcessor && manifest.IsServer(&v.fn.Live.Manifest))
	onlyInstanceIsFull := isBusy && manifest.HasOneInstance(v.fn)
	return !v.staysAtPrimary && !onlyInstanceIsFull
}

// mustQueue reports whether a refusal for overload would be final, so that a busy node should queue the request as if it
// were the only node. The node accepts such a request before queueing it. Unless it is also the last candidate, the
// accept timeout therefore still applies, and a dead node is passed over as quickly as for any other request.
func (v *requestState) mustQueue() bool { return v.isLastCandidate || v.staysAtPrimary }

// placementInput returns the input for placement.Route.
func (v *requestState) placementInput() placement.Demand {
	return placement.Demand{
		Function: v.fn,
		Entry:    v.proxy.cfg.Self,
		Caller:   v.meta.clientRegion,
		Steer:    v.regionSteering,
		Rollout:  v.rollout,
		Tried:    v.nodesWithRejectedRevision(),
		CallFree: v.isCallFree(),
	}
}

// rootCause returns the underlying cause of a failed attempt. Client errors and timeouts take precedence over the
// errors that they cause downstream.
func (v *requestState) rootCause(ctx context.Context, err error) error {
	gone := v.clientRequest.Context().Err() != nil
	if gone && v.stallGuard.wasReadAborted() { // we aborted the read, which net/http treats as a disconnect
		if v.timedOutOnBody(ctx, err) {
			return errBodyStalled
		}
		if errors.Is(err, context.Canceled) { // the disconnect came first, and stopping the guest aborted the reads
			return errClientGone
		}
		return err
	}
	if gone && v.body != nil && v.stallGuard.readDeadliner != nil {
		// When a body stalls, net/http cancels the request before Read returns the error.
		v.stallGuard.setFinalReadDeadline(lingerTimeout)
		v.body.waitForPendingRead()
	}
	switch {
	case v.body.err() != nil && (!gone || errors.Is(v.body.err(), errBodyStalled)):
		return v.body.err()
	case gone:
		return errClientGone
	case v.timedOutOnBody(ctx, err):
		return errBodyStalled
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isUnresponsive(err) && !reqctx.IsIdempotent(v.clientRequest):
		return fmt.Errorf("%w: %v", errNodeLost, err)
	}
	return err
}

// timedOutOnBody reports whether limits.timeout expired while the attempt was waiting for the request body.
func (v *requestState) timedOutOnBody(ctx context.Context, err error) bool {
	if v.body == nil || !v.isWaitingForClientBody() {
		return false
	}
	return exceededLimit(err, nil) == LimitTimeout || exceededLimit(context.Cause(ctx), nil) == LimitTimeout
}

// tryFirstCandidate sends the request to the first candidate, skipping ejected nodes that have no connection yet or that
// another request is probing.
func (v *requestState) tryFirstCandidate(ctx context.Context, candidates []placement.Candidate, now time.Time) (perigee.NodeID, error) {
	v.attempts++
	v.isLastCandidate = len(candidates) == 1 || v.attempts == maxAttemptsPerRequest

	for i := range candidates {
		c := &candidates[i]
		if c.Node == v.proxy.cfg.Self {
			return c.Node, v.runLocal(ctx, c)
		}

		last := i == len(candidates)-1
		tr, ok := v.proxy.peers.beginRequest(c.Node, v.revisionOn(c.Node), v.view.Observed.Nodes, now, last)
		if tr.probesEjectedPeer && !last && !v.proxy.reconnect(c.Node) {
			tr.done()
			ok = false
		}
		if !ok {
			candidates[i+1].Reason = placement.ReasonNext
			continue
		}

		if v.mustWatchPrimary() {
			return c.Node, v.runWatched(ctx, c, &tr)
		}
		return c.Node, v.runRemote(ctx, c, &tr)
	}
	return "", errors.New("no candidate node for the request") // unreachable: Route returns a candidate or a refusal
}

// mustWatchPrimary reports whether a hop has to end if its node is lost and another one is the primary.
func (v *requestState) mustWatchPrimary() bool {
	if v.needsPrimary() && !v.isSignedURL() {
		return true
	}
	return v.upgrade != nil && v.fn.Live.Manifest.HasObjects()
}

// warmUpLocally loads the function in the background if the request is forwarded only because the function is cold on
// this node. The node must already have the bundle, since only the placement plan distributes bundles.
func (v *requestState) warmUpLocally(candidates []placement.Candidate) {
	self := v.view.Observed.Nodes[v.proxy.cfg.Self]
	if v.proxy.cfg.WarmUp == nil || self == nil {
		return
	}
	goesToWarmPeer := candidates[0].Node != self.ID && candidates[0].Warm
	if !goesToWarmPeer || v.isSignedURL() {
		return
	}
	if self.Revisions[v.revisionOn(self.ID)] != perigee.Held {
		return
	}

	for i := range candidates[1:] {
		c := &candidates[1+i]
		wouldWinIfWarm := c.Score.Total-c.Score.Start < candidates[0].Score.Total
		if c.Node == v.proxy.cfg.Self && !c.Warm && wouldWinIfWarm {
			v.proxy.cfg.WarmUp(v.fn)
		}
	}
}

// nodeStats returns the load and latency of a node for placement.Route.
func (v *requestState) nodeStats(id perigee.NodeID, now time.Time) (f placement.Fact) {
	rev := v.revisionOn(id)
	f.Start, f.Target = v.functionRouting.coldStartEstimate(now), v.routeCost.On(id)
	f.Blocked = v.routeCost.Avoids(id)
	if id == v.proxy.cfg.Self {
		f.Load, f.LoadAt, f.Measured = v.proxy.cfg.Local.Load(rev), now, true
	} else {
		v.proxy.peers.fillStats(&f, id, rev, now)
		f.RTT, f.Measured = v.proxy.cfg.Hops.RTT(id)
	}
	v.measurement.fill(&f, id, now)
	return f
}

// revisionOn returns the revision of the function that a node runs.
func (v *requestState) revisionOn(id perigee.NodeID) perigee.RevisionID {
	if p := v.view.Observed.Nodes[id]; v.rollout != nil && p != nil {
		if fn := v.rollout.On(v.fn, p); fn != nil {
			return fn.Live.ID
		}
	}
	return v.fn.Live.ID
}

// prepareReceipt fills in the values of the Perigee-Receipt header, assuming that the attempt on this node succeeds.
func (v *requestState) prepareReceipt(c *placement.Candidate) {
	v.receipt.Region, v.receipt.Node, v.receipt.Revision = c.Region, c.Node, v.revisionOn(c.Node)
	v.receipt.Relay = ""
	v.receipt.Reason, v.receipt.Hop, v.receipt.Fuel, v.receipt.Partial = string(c.Reason), 0, 0, false
	if v.meta.replayedFrom != "" {
		v.receipt.Reason = string(placement.ReasonReplay)
	} else if v.meta.located {
		v.receipt.Reason = string(placement.ReasonDatabase)
	}
	v.receipt.Start = StartCold
	if c.Warm {
		v.receipt.Start = StartWarm
	}
}

// resetReceipt clears the values that prepareReceipt set, for an attempt that did not start the guest.
// See serveClient for why it is not inlined.
//
//go:noinline
func (v *requestState) resetReceipt() {
	v.timing = serverTiming{}
	v.receipt = Receipt{Entry: v.receipt.Entry, Reason: ReasonRefused, ID: v.receipt.ID}
	v.runLocation = ranNowhere
}

// runLocal runs the function on this node.
func (v *requestState) runLocal(ctx context.Context, c *placement.Candidate) (err error) {
	rev := v.revisionOn(c.Node)
	if !v.proxy.mayInvoke(v.view, &v.meta, perigee.CallerFrom(ctx), v.fn, rev, v.outRequest) {
		return &perigee.HopError{Node: c.Node, Code: perigee.RefusedNotAllowed}
	}

	v.prepareReceipt(c)
	v.runLocation = ranLocally
	out := v.outRequest
	if v.attempts > 1 {
		out = v.outRequest.WithContext(ctx) // the request of an earlier hop may still be in use
		out.Header = out.Header.Clone()
		dropInternalHeaders(out.Header)
	}
	v.timing = serverTiming{attemptStart: time.Now()}
	v.setAttemptBody(out)
	defer out.Body.Close()
	v.meta.addGuestHeaders(out.Header, v.proxy.cfg.Region, v.clientRequest.Host)
	span := v.startChildSpan("run", SpanInternal, out.Header)
	guestCtx := tracing.With(v.meta.contextForGuest(ctx, v.fn, rev), tracing.FromHeader(out.Header))
	if guestCtx != ctx {
		ctx, out = guestCtx, out.WithContext(guestCtx)
	}
	v.timing.local = timeline.New(v.timing.attemptStart)
	defer v.timing.local.Stop()
	defer recoverAbort(ctx, &err)
	result, err := v.proxy.cfg.Local.Invoke(timeline.With(ctx, v.timing.local), v.fn, rev, &v.response, out)
	v.endChildSpan(span, c.Node, err)
	if _, ok := errors.AsType[*perigee.HopError](err); ok {
		v.resetReceipt()
	} else {
		v.recordResult(result)
		v.recordColdStart(result.Start, result.StartTook)
	}
	return err
}

// recordColdStart records the duration of a start if it was cold.
func (v *requestState) recordColdStart(start string, elapsed time.Duration) {
	if start == StartCold && elapsed > 0 {
		v.functionRouting.recordColdStart(elapsed, time.Now())
	}
}

// setAttemptBody gives the request of one attempt its own body reader and trailer map. The reader of a refused attempt
// may reach EOF at any time, and must not write to a map that a later attempt reads.
func (v *requestState) setAttemptBody(r *http.Request) {
	if v.upgrade != nil {
		r.Body = v.upgrade.newReader()
		return
	}
	if v.body != nil {
		r.Trailer = v.body.declaredTrailer.Clone()
	}
	r.Body = v.body.newReader(r.Trailer)
}
