package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bookmark"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/sys/idempotent"
	"github.com/perigee-edge/perigee/internal/sys/timeline"
	"github.com/perigee-edge/perigee/internal/sys/tracing"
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
			return cmp.Or(search.lost, error(&placementRefusalError{refusal}))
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
		if err == nil || !v.allowFailover(err) {
			return err
		}

		search.noteFailure(node, err)
		v.response.discardHeaders()
		v.resetReceipt()
		v.proxy.metrics.retries.Inc()
	}
}

// allowFailover reports whether another node may be tried after a failed attempt, and charges the retry budget for it.
func (v *requestState) allowFailover(err error) bool {
	if !mayRetry(failedAttempt{err, v.attempts, v.response.headerWritten(), idempotent.Request(v.clientRequest), v.body.state()}) {
		return false
	}
	if !isExplicitRejection(err) && !v.functionRouting.allowRetry() {
		v.proxy.metrics.retryBudgetExhausted.Inc()
		return false
	}

	hop, refused := errors.AsType[*perigee.HopError](err)
	if !refused || hop.Code != perigee.RefusedOverloaded {
		return true
	}
	v.lastOverload = hop

	// On another node, a transaction would only hold the write lock for longer, and a second instance would lack the sessions.
	onlyInstanceIsFull := hop.Limit == LimitConcurrency && defaults.HasOneInstance(v.fn)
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
	case isUnresponsive(err) && !idempotent.Request(v.clientRequest):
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

// tryFirstCandidate sends the request to the first candidate, skipping nodes that another request is probing after
// an ejection.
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
		if !ok {
			candidates[i+1].Reason = placement.ReasonNext
			continue
		}

		if v.mustWatchPrimary() {
			return c.Node, v.runWatched(ctx, c, &tr)
		}
		return v.runRemote(ctx, c, &tr, candidates[i+1:])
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
func (v *requestState) runLocal(ctx context.Context, c *placement.Candidate) error {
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
	result, err := v.proxy.cfg.Local.Invoke(timeline.With(ctx, v.timing.local), v.fn, rev, &v.response, out)
	v.endChildSpan(span, c.Node, err)
	var hop *perigee.HopError
	if errors.As(err, &hop) {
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

// runRemote runs the function on a peer, possibly hedged with one of the others, and returns the node that handled it.
// The last candidate is allowed a cold start, which is better than a rejection.
func (v *requestState) runRemote(ctx context.Context, c *placement.Candidate, tr *peerRequest, others []placement.Candidate) (perigee.NodeID, error) {
	v.earlyHints = &earlyHintsRelay{response: &v.response}
	attempt := v.newHopAttempt(ctx, c, tr, v.isLastCandidate || !c.Warm)
	v.prepareReceipt(c)
	v.runLocation = ranOnPeer

	attempt = v.sendHedged(ctx, attempt, others)
	defer attempt.release()
	if attempt.err != nil {
		v.timing.unanswered = time.Since(attempt.sentAt)
		err := v.handleHopError(ctx, attempt.err, attempt.peerRequest)
		if !isExplicitRejection(err) { // the function may have run and written
			v.noteHopWrites(ctx, nil) // without a header, an unsafe method counts as a write
		}
		v.endChildSpan(attempt.span, attempt.targetNode.Node, err)
		return attempt.targetNode.Node, err
	}

	// If the hedged attempt has won, the receipt still names the first candidate.
	if attempt.targetNode != c {
		attempt.targetNode.Reason = placement.ReasonHedge
		v.prepareReceipt(attempt.targetNode)
	}

	// A response proves that the peer has accepted the request, even if WithAccepted has not reported that.
	attempt.peerRequest.ensureAccepted(attempt.reportedLoad, time.Now())
	v.receipt.Hop, v.timing = time.Since(attempt.sentAt), serverTiming{attemptStart: attempt.sentAt}
	if v.proxy.cfg.RelayOf != nil {
		v.receipt.Relay = v.proxy.cfg.RelayOf(attempt.resp)
	}

	// The latency sets the delay before a hedge, and the cold start goes into later scores. Both are recorded without the
	// network round trip (Score.Way). The cold start also omits the expected run time (Score.Service).
	v.readRunTimeHeader(attempt.resp.Header)
	if !v.isSignedURL() { // a blob transfer runs none of the function's code
		v.functionRouting.recordLatency(v.receipt.Hop - attempt.targetNode.Score.Way)
	}
	if attempt.resp.Header.Get(headerHopStartKind) == StartCold {
		v.recordColdStart(StartCold, v.receipt.Hop-attempt.targetNode.Score.Way-attempt.targetNode.Score.Service)
	}

	// Later reads for the same client request must see the function's writes. The peer reports them in the header and
	// the trailer. The calls of an RPC session fall between the two, so each of its messages counts as a write.
	v.noteHopWrites(ctx, attempt.resp.Header)
	endWatch := v.watchSessionWrites(ctx, attempt.resp)
	err := v.relayPeerResponse(attempt.targetNode.Node, attempt.resp, attempt.peerRequest)
	endWatch()
	if err == nil {
		bookmark.From(ctx).AddText(bookmark.Written, attempt.resp.Trailer.Get(headerHopBookmarks))
		v.timing.readParts(attempt.resp.Trailer)
		v.timing.relayed = true // the response was complete; unrelated to receipt.Relay
	} else if v.response.headerWritten() { // the trailer is lost
		v.noteHopWrites(ctx, nil)
	}

	// The peer reports its load again at the end of the response.
	if v.proxy.cfg.LoadOf != nil {
		if last, ok := v.proxy.cfg.LoadOf(attempt.resp); ok {
			attempt.reportedLoad = last
		}
	}
	attempt.peerRequest.recordLoad(attempt.reportedLoad, time.Now())
	v.proxy.metrics.requestsForwardedToPeers.WithLabelValues(hopOutcomeLabel(err)).Inc()
	v.endChildSpan(attempt.span, attempt.targetNode.Node, err)
	return attempt.targetNode.Node, err
}

// newHopAttempt prepares a request to a peer.
func (v *requestState) newHopAttempt(ctx context.Context, c *placement.Candidate, tr *peerRequest, cold bool) *hopAttempt {
	cfg := &v.proxy.cfg
	attempt := &hopAttempt{targetNode: c, peerRequest: tr}
	ctx, attempt.cancel = context.WithCancelCause(ctx)

	meta := hopMeta{
		requestMeta:         v.meta,
		function:            v.fn.Name,
		revision:            v.revisionOn(c.Node),
		entryNode:           cfg.Self,
		visitedNodes:        []perigee.NodeID{cfg.Self},
		allowColdStart:      cold,
		isLastCandidateNode: v.mustQueue(),
		callDepth:           perigee.DepthFrom(ctx),
		callingFunction:     perigee.CallerFrom(ctx),
	}

	// The vote helps the peer to confirm that it is still the primary. The bookmarks name the writes that its reads
	// must see.
	meta.vote = v.voteFor(ctx, c.Node)
	if related := bookmark.From(ctx); related != nil {
		meta.bookmarks = related.Format(bookmark.Received, bookmark.Written)
	}
	if v.upgrade != nil {
		meta.upgradeProtocol = protocolWebSocket
	}
	if deadline, ok := v.responseHeaderDeadline(ctx); ok {
		// A deadline that has passed must not become 0, which means no timeout.
		meta.timeout = max(time.Millisecond, time.Until(deadline))
	}

	// The deadline can slide, but the mesh would treat it as fixed. Cancellation still passes through.
	ctx = noDeadlineContext{ctx} // the worker gets the timeout in a header and enforces it itself
	if cfg.WithAccepted != nil {
		ctx = cfg.WithAccepted(ctx, func(l perigee.Load) {
			tr.markAccepted(l, time.Now())
			v.body.endEarlyUpload() // returns the extra buffer space of beginEarlyUpload
		})
	}
	if v.isLastCandidate && cfg.WithPatience != nil {
		ctx = cfg.WithPatience(ctx) // giving up on a slow node would now fail the request
	}

	attempt.request = v.outRequest.WithContext(v.earlyHints.contextFor(ctx, attempt))
	attempt.request.Header = v.outRequest.Header.Clone()
	dropInternalHeaders(attempt.request.Header) // an earlier local attempt may have added internal headers

	// GetBody lets the mesh send a copy of the body before the peer has accepted the request. If that connection fails,
	// the mesh may use the original on a new one. attempt.release closes the copies.
	v.setAttemptBody(attempt.request)
	attempt.request.GetBody = nil
	if attempt.request.Body != http.NoBody && v.maySendBodyEarly(c.Node) {
		v.beginEarlyUpload() // enlarges the replay buffer, in case the peer refuses
		original := attempt.request.Body
		attempt.request.GetBody = func() (io.ReadCloser, error) {
			if v.upgrade != nil {
				attempt.bodyCopies = append(attempt.bodyCopies, v.upgrade.newEarlyReader(original))
			} else {
				attempt.bodyCopies = append(attempt.bodyCopies, v.body.newReader(attempt.request.Trailer))
			}
			return attempt.bodyCopies[len(attempt.bodyCopies)-1], nil
		}
	}

	meta.writeHeaders(attempt.request.Header)
	attempt.span = v.startChildSpan("hop", SpanClient, attempt.request.Header)
	return attempt
}

// maySendBodyEarly reports whether the mesh may send a body before the peer accepts, which it does for requests
// that have GetBody. That saves a round trip, but the request cannot fail over if the peer has just crashed. It is not
// worth the risk for a suspected peer, or for a trigger, which no client waits for.
func (v *requestState) maySendBodyEarly(id perigee.NodeID) bool {
	p := v.view.Observed.Nodes[id]
	return p != nil && p.State == perigee.NodeAlive && !v.isTrigger()
}

// sendHedged sends the request, hedges it if allowed, and returns the winning attempt.
func (v *requestState) sendHedged(ctx context.Context, f *hopAttempt, others []placement.Candidate) *hopAttempt {
	now := time.Now()
	second := v.hedgeCandidate(others, now)
	hedgeDelay, known := v.functionRouting.hedgeDelay()
	if second == nil || !known {
		f.send(v.proxy.cfg.Hops)
		return f
	}
	winner, loser := raceWithHedge(v.proxy.cfg.Hops, f, f.targetNode.Score.Way+hedgeDelay, func() *hopAttempt {
		tr, ok := v.proxy.peers.beginRequest(second.Node, v.revisionOn(second.Node), v.view.Observed.Nodes, time.Now(), false)
		if !ok {
			return nil
		}
		if !v.functionRouting.allowHedge() {
			tr.done()
			return nil
		}
		v.proxy.metrics.hedgedRequests.Inc()
		return v.newHopAttempt(ctx, second, &tr, false)
	})
	if loser != nil {
		loser.discard(v.proxy.metrics)
		v.endChildSpan(loser.span, loser.targetNode.Node, nil) // the peer may have recorded spans below it
	}
	return winner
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

// responseHeaderDeadline returns the deadline for the response header, assuming no further activity.
func (v *requestState) responseHeaderDeadline(ctx context.Context) (time.Time, bool) {
	if v.upgrade != nil {
		return v.upgrade.handshakeDeadline, true
	}
	return ctx.Deadline()
}

// handleHopError handles a forwarded request that got no response. It updates the peer's statistics and returns
// the error to report.
func (v *requestState) handleHopError(ctx context.Context, err error, tr *peerRequest) error {
	var hop *perigee.HopError
	switch {
	case ctx.Err() != nil: // not the peer's fault
		err = context.Cause(ctx)
	case v.body.err() != nil: // the client's upload failed, which is not the peer's fault
		err = v.body.err()
	case errors.As(err, &hop):
		tr.recordRejection(hop, time.Now())
	default:
		tr.recordFailure(time.Now())
		err = fmt.Errorf("%w: %v", errNodeLost, err)
	}
	if hop != nil {
		v.resetReceipt()
	}
	v.proxy.metrics.requestsForwardedToPeers.WithLabelValues(hopOutcomeLabel(err)).Inc()
	return err
}

// hopOutcomeLabel returns the metric label for the result of a request forwarded to another node.
func hopOutcomeLabel(err error) string {
	var (
		hop   *perigee.HopError
		guest *GuestError
	)
	switch {
	case err == nil:
		return "ok"
	case errors.As(err, &hop):
		return string(hop.Code)
	case errors.As(err, &guest):
		return "fault"
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded), errors.Is(err, errClientGone):
		return "given-up"
	}
	return "lost"
}

// relayPeerResponse passes a peer's response to the client.
func (v *requestState) relayPeerResponse(node perigee.NodeID, resp *http.Response, tr *peerRequest) error {
	defer resp.Body.Close()
	if err := v.readHopHeader(node, resp.Header); err != nil {
		var hop *perigee.HopError
		if errors.As(err, &hop) {
			tr.recordRejection(hop, time.Now())
			v.resetReceipt()
		} else {
			tr.recordResponse()
		}
		return err
	}
	tr.recordResponse()
	if len(resp.Header[headerHopPublicFile]) > 0 {
		v.notePublicFile(resp.StatusCode)
	}
	announceTrailer(resp)
	copyHeader(v.response.Header(), resp)
	if v.upgrade != nil && resp.StatusCode == http.StatusOK && resp.Header.Get(headerHopUpgrade) == protocolWebSocket {
		resp.StatusCode = http.StatusSwitchingProtocols
	}
	v.response.WriteHeader(resp.StatusCode)
	if v.response.headerErr != nil {
		return v.response.headerErr
	}
	if err := v.copyBody(resp); err != nil {
		if errors.Is(err, errNodeLost) && v.body.err() == nil {
			tr.recordFailure(time.Now())
		}
		return err
	}
	v.readFuelHeader(resp.Trailer)
	sendTrailer(v.response.Header(), resp)
	return nil
}

// readFuelHeader reads the fuel that a worker reports in a header or trailer.
func (v *requestState) readFuelHeader(h http.Header) {
	number, partial := strings.CutSuffix(h.Get(headerHopFuel), ";"+partialFuelParam)
	if fuel, err := strconv.ParseUint(number, 10, 64); err == nil {
		v.recordResult(Result{Fuel: fuel, Partial: partial})
	}
}

// readHopHeader reads the hop metadata of a worker's response, and returns the error that it reports, if any.
func (v *requestState) readHopHeader(node perigee.NodeID, h http.Header) error {
	if code := perigee.RefuseCode(h.Get(headerHopRefused)); code != "" {
		if !isKnownRefuseCode(code) {
			code = perigee.RefusedNotHere // unknown code from a newer release
		}
		return &perigee.HopError{Node: node, Code: code, Limit: h.Get(headerHopLimit)}
	}
	if start := h.Get(headerHopStartKind); start == StartWarm || start == StartImage || start == StartCold {
		v.receipt.Start = start
	}
	v.readFuelHeader(h)
	if text := h[headerHopException]; len(text) > 0 {
		decoded, _ := url.PathUnescape(text[0]) // empty if invalid
		v.exception = strings.Clone(truncateBytes(decoded, maxFaultDetailBytes))
	}
	switch fault := h.Get(headerHopFault); fault {
	case "":
	case faultInternal:
		return errNodeLost
	default:
		detail := h.Get(headerHopDetail)
		limit := h.Get(headerHopLimit)
		if !isKnownLimit(limit) {
			limit = ""
		}
		return &GuestError{Kind: Fault(fault), Detail: detail[:min(len(detail), maxFaultDetailBytes)], Limit: limit}
	}
	return nil
}

// isKnownRefuseCode reports whether a worker of this release uses the code.
func isKnownRefuseCode(c perigee.RefuseCode) bool {
	switch c {
	case perigee.RefusedOverloaded, perigee.RefusedDraining, perigee.RefusedNotHere, perigee.RefusedNotAllowed, perigee.RefusedDeadline:
		return true
	}
	return false
}
