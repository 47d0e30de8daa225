package edgeproxy

import (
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
	"github.com/perigee-edge/perigee/placement"
)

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
