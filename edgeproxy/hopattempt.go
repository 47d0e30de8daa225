package edgeproxy

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/placement"
)

// hopAttempt is one attempt to forward a request to a peer. It lasts until the response header arrives.
type hopAttempt struct {
	targetNode   *placement.Candidate
	peerRequest  *peerRequest
	request      *http.Request
	bodyCopies   []io.ReadCloser // readers that request.GetBody has returned
	cancel       context.CancelFunc
	sentAt       time.Time
	resp         *http.Response
	reportedLoad perigee.Load
	err          error
	span         *Span // trace span of the attempt; nil if the request is not traced
}

// newHopAttempt prepares a request to a peer. The last candidate is allowed a cold start, which is better than a rejection.
func (v *requestState) newHopAttempt(ctx context.Context, c *placement.Candidate, tr *peerRequest) *hopAttempt {
	cfg := &v.proxy.cfg
	attempt := &hopAttempt{targetNode: c, peerRequest: tr}
	ctx, attempt.cancel = context.WithCancel(ctx)

	meta := hopMeta{
		requestMeta:         v.meta,
		function:            v.fn.Name,
		revision:            v.revisionOn(c.Node),
		entryNode:           cfg.Self,
		visitedNodes:        []perigee.NodeID{cfg.Self},
		allowColdStart:      v.isLastCandidate || !c.Warm,
		isLastCandidateNode: v.mustQueue(),
		callDepth:           perigee.DepthFrom(ctx),
		callingFunction:     perigee.CallerFrom(ctx),
	}

	// The vote helps the peer to confirm that it is still the primary. The bookmarks name the writes that its reads
	// must see.
	meta.vote = v.takeVote(ctx)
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
	if v.waitsForSlowNode() && cfg.WithPatience != nil {
		ctx = cfg.WithPatience(ctx)
	}

	attempt.request = v.outRequest.WithContext(withEarlyHints(ctx, &v.response))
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

// responseHeaderDeadline returns the deadline for the response header, assuming no further activity.
func (v *requestState) responseHeaderDeadline(ctx context.Context) (time.Time, bool) {
	if v.upgrade != nil {
		return v.upgrade.handshakeDeadline, true
	}
	return ctx.Deadline()
}

// send sends the request and waits for the response header.
func (f *hopAttempt) send(hops Hops) {
	f.sentAt = time.Now()
	f.resp, f.reportedLoad, f.err = hops.RoundTrip(f.request.Context(), f.targetNode.Node, f.request)
}

// release closes the attempt's request body, cancels it and removes it from the peer's in-flight count.
func (f *hopAttempt) release() {
	_ = f.request.Body.Close() // the underlying body tracks its own errors
	for _, c := range f.bodyCopies {
		_ = c.Close()
	}
	f.cancel()
	f.peerRequest.done()
}
