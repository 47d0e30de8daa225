package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/bookmark"
	"github.com/perigee-edge/perigee/placement"
)

// runRemote runs the function on a peer.
func (v *requestState) runRemote(ctx context.Context, c *placement.Candidate, tr *peerRequest) error {
	attempt := v.newHopAttempt(ctx, c, tr)
	v.prepareReceipt(c)
	v.runLocation = ranOnPeer

	attempt.send(v.proxy.cfg.Hops)
	defer attempt.release()
	if attempt.err != nil {
		v.timing.unanswered = time.Since(attempt.sentAt)
		err := v.handleHopError(ctx, attempt.err, tr)
		if !isExplicitRejection(err) { // the function may have run and written
			v.noteHopWrites(ctx, nil) // without a header, an unsafe method counts as a write
		}
		v.endChildSpan(attempt.span, c.Node, err)
		return err
	}

	// A response proves that the peer has accepted the request, even if WithAccepted has not reported that.
	tr.ensureAccepted(attempt.reportedLoad, time.Now())
	v.receipt.Hop, v.timing = time.Since(attempt.sentAt), serverTiming{attemptStart: attempt.sentAt}
	if v.proxy.cfg.RelayOf != nil {
		v.receipt.Relay = v.proxy.cfg.RelayOf(attempt.resp)
	}

	// A cold start goes into later scores, without the network round trip (Score.Way) and the expected run time
	// (Score.Service).
	v.readRunTimeHeader(attempt.resp.Header)
	if attempt.resp.Header.Get(headerHopStartKind) == StartCold {
		v.recordColdStart(StartCold, v.receipt.Hop-c.Score.Way-c.Score.Service)
	}

	// Later reads for the same client request must see the function's writes. The peer reports them in the header and
	// the trailer. The calls of an RPC session fall between the two, so each of its messages counts as a write.
	v.noteHopWrites(ctx, attempt.resp.Header)
	endWatch := v.watchSessionWrites(ctx, attempt.resp)
	err := v.relayPeerResponse(c.Node, attempt.resp, tr)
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
	tr.recordLoad(attempt.reportedLoad, time.Now())
	v.proxy.metrics.requestsForwardedToPeers.WithLabelValues(hopOutcomeLabel(err)).Inc()
	v.endChildSpan(attempt.span, c.Node, err)
	return err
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
		if v.proxy.isShortOutage(hop) {
			v.proxy.reconnect(hop.Node) // another path may then be ready when the ejection ends
		}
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
		if hop, ok := errors.AsType[*perigee.HopError](err); ok {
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
	if h.Get(headerHopFault) == faultInternal {
		return errNodeLost
	}
	return v.readFault(h)
}

// isKnownRefuseCode reports whether a worker of this release uses the code.
func isKnownRefuseCode(c perigee.RefuseCode) bool {
	switch c {
	case perigee.RefusedOverloaded, perigee.RefusedDraining, perigee.RefusedNotHere, perigee.RefusedNotAllowed, perigee.RefusedDeadline:
		return true
	}
	return false
}
