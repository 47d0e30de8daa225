package edgeproxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// forward tries candidate nodes until one responds. Otherwise it returns the error of the last attempt, or the
// placement refusal if there was no candidate.
func (v *requestState) forward(ctx context.Context) error {
	v.route = v.proxy.routes.of(v.fn, v.view.Desired.Functions)
	v.route.countRequest()
	demand := v.demand()
	excluded := false // a node rejected the request under a hard placement rule
	var lost error
	for {
		now := time.Now()
		chance := rand.Float64()
		candidates := v.choices[:0]
		if demand.Tried == nil {
			candidates = v.choices[:v.choose(now, chance, v.choices[:])]
		}
		if len(candidates) == 0 {
			d := placement.Route(demand, v.view, func(id perigee.NodeID) placement.Fact { return v.nodeFacts(id, now) }, now, chance)
			if d.Refusal != nil && excluded && lost == nil && v.awaitViewUpdate(ctx) {
				demand, excluded = v.demand(), false
				continue
			}
			if d.Refusal != nil {
				return cmp.Or(lost, error(&refusedError{d.Refusal}))
			}
			candidates = d.Candidates
		}
		v.warmUpLocally(candidates)
		node, err := v.tryFirst(ctx, candidates, now)
		if err == nil {
			return nil
		}
		err = v.rootCause(ctx, err)
		if !mayRetry(attempt{err, v.tries, v.response.started(), isIdempotent(v.in), v.body.state()}) {
			return err
		}
		if !isRefused(err) && !v.route.allowRetry() {
			v.proxy.metrics.unretried.Inc()
			return err
		}
		if errors.Is(err, errLost) {
			lost = err // the function may have run, so report this rather than a later refusal
		}
		if hop := (*perigee.HopError)(nil); errors.As(err, &hop) {
			switch hop.Code {
			case perigee.RefusedOverloaded:
				v.busy = hop
			case perigee.RefusedNotAllowed:
				excluded = true
			}
		}
		v.response.reset()
		v.resetReceipt()
		v.proxy.metrics.retries.Inc()
		if demand.Tried == nil {
			demand.Tried = map[perigee.NodeID]bool{}
		}
		demand.Tried[node] = true
	}
}

// demand returns the input for placement.Route.
func (v *requestState) demand() placement.Demand {
	return placement.Demand{Function: v.fn, Entry: v.proxy.cfg.Self, Caller: v.facts.region, Steer: v.steer, Rollout: v.rollout, Tried: v.unsuitableNodes()}
}

// rootCause returns the underlying cause of a failed attempt. Client errors and timeouts take precedence over the
// errors that they cause downstream.
func (v *requestState) rootCause(ctx context.Context, err error) error {
	gone := v.in.Context().Err() != nil
	if gone && v.stall.readEnded() { // we aborted the read, which net/http treats as a disconnect
		if v.timedOutOnBody(ctx, err) {
			return errBodyStalled
		}
		return err
	}
	if gone && v.body != nil && v.stall.read != nil {
		// When a body stalls, net/http cancels the request before Read returns the error.
		v.stall.abandon(lingering)
		v.body.awaitRead()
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
	case isSilent(err) && !isIdempotent(v.in):
		return fmt.Errorf("%w: %v", errLost, err)
	}
	return err
}

// timedOutOnBody reports whether limits.timeout expired while the attempt was waiting for the request body.
func (v *requestState) timedOutOnBody(ctx context.Context, err error) bool {
	return v.body != nil && v.stall.waitingForBody() && (limitOf(err, nil) == LimitTimeout || limitOf(context.Cause(ctx), nil) == LimitTimeout)
}

// tryFirst sends the request to the first candidate, skipping nodes that another request is probing after an ejection.
func (v *requestState) tryFirst(ctx context.Context, candidates []placement.Candidate, now time.Time) (perigee.NodeID, error) {
	v.tries++
	v.alone = len(candidates) == 1 || v.tries == maxTries
	for i := range candidates {
		c := &candidates[i]
		if c.Node == v.proxy.cfg.Self {
			return c.Node, v.runLocal(ctx, c)
		}
		last := i == len(candidates)-1
		tr, ok := v.proxy.peers.begin(c.Node, v.revision(c.Node), v.view.Observed.Nodes, now, last)
		if !ok {
			candidates[i+1].Reason = placement.ReasonNext
			continue
		}
		return v.runRemote(ctx, c, &tr, candidates[i+1:])
	}
	return "", errors.New("no candidate") // unreachable: Route returns a candidate or a refusal
}

// warmUpLocally loads the function in the background if the request is forwarded only because the function is cold on
// this node. The node must already have the bundle, since only the placement plan distributes bundles.
func (v *requestState) warmUpLocally(candidates []placement.Candidate) {
	self := v.view.Observed.Nodes[v.proxy.cfg.Self]
	if v.proxy.cfg.WarmUp == nil || self == nil || candidates[0].Node == self.ID || !candidates[0].Warm {
		return
	}
	if self.Revisions[v.revision(self.ID)] != perigee.Held {
		return
	}
	for i := range candidates[1:] {
		if c := &candidates[1+i]; c.Node == v.proxy.cfg.Self && !c.Warm && c.Score.Total-c.Score.Start < candidates[0].Score.Total {
			v.proxy.cfg.WarmUp(v.fn)
		}
	}
}

// nodeFacts returns the load and latency of a node for placement.Route.
func (v *requestState) nodeFacts(id perigee.NodeID, now time.Time) (f placement.Fact) {
	rev := v.revision(id)
	f.Start = v.route.startTime()
	if id == v.proxy.cfg.Self {
		f.Load, f.LoadAt, f.Measured = v.proxy.cfg.Local.Load(rev), now, true
		return f
	}
	v.proxy.peers.fact(&f, id, rev, now)
	f.RTT, f.Measured = v.proxy.cfg.Hops.RTT(id)
	return f
}

// revision returns the revision of the function that a node runs.
func (v *requestState) revision(id perigee.NodeID) perigee.RevisionID {
	if p := v.view.Observed.Nodes[id]; v.rollout != nil && p != nil {
		if fn := v.rollout.On(v.fn, p); fn != nil {
			return fn.Live.ID
		}
	}
	return v.fn.Live.ID
}

// prepareReceipt fills in the receipt on the assumption that the attempt succeeds.
func (v *requestState) prepareReceipt(c *placement.Candidate) {
	v.receipt.Region, v.receipt.Node, v.receipt.Revision = c.Region, c.Node, v.revision(c.Node)
	v.receipt.Reason, v.receipt.Hop, v.receipt.Fuel, v.receipt.Partial = string(c.Reason), 0, 0, false
	v.receipt.Start = StartCold
	if c.Warm {
		v.receipt.Start = StartWarm
	}
}

// resetReceipt undoes prepareReceipt when the guest was not started.
func (v *requestState) resetReceipt() {
	v.timing = timing{}
	v.receipt = Receipt{Entry: v.receipt.Entry, Reason: ReasonRefused, ID: v.receipt.ID}
	v.where = ranNowhere
}

// runLocal runs the function on this node.
func (v *requestState) runLocal(ctx context.Context, c *placement.Candidate) error {
	v.prepareReceipt(c)
	v.where = ranHere
	out := v.out
	if v.tries > 1 {
		out = v.out.WithContext(ctx) // the request of an earlier hop may still be in use
		out.Header = out.Header.Clone()
		dropInternal(out.Header)
	}
	v.timing = timing{handed: time.Now()}
	view := v.attemptBody()
	defer view.Close()
	out.Body = view
	v.facts.addGuestHeaders(out.Header, v.proxy.cfg.Region, v.in.Host)
	span := v.startChildSpan("run", SpanInternal, out.Header)
	result, err := v.proxy.cfg.Local.Invoke(ctx, v.fn, v.revision(c.Node), &v.response, out)
	v.endChildSpan(span, c.Node, err)
	var hop *perigee.HopError
	if errors.As(err, &hop) {
		v.resetReceipt()
	} else {
		v.report(result)
		v.recordColdStart(result.Start, result.StartTook)
	}
	return err
}

// recordColdStart records the duration of a start if it was cold.
func (v *requestState) recordColdStart(start string, took time.Duration) {
	if start == StartCold && took > 0 {
		v.route.recordColdStart(took)
	}
}

// runRemote runs the function on a peer, possibly hedged with one of the others, and returns the node that handled it.
// The last candidate is allowed a cold start, which is better than a rejection.
func (v *requestState) runRemote(ctx context.Context, c *placement.Candidate, tr *peerRequest, others []placement.Candidate) (perigee.NodeID, error) {
	v.early = &earlyHintsRelay{answer: &v.response}
	f := v.newHopAttempt(ctx, c, tr, v.alone || !c.Warm)
	v.prepareReceipt(c)
	v.where = ranHop
	f = v.sendHedged(ctx, f, others)
	defer f.end()
	if f.err != nil {
		err := v.hopFailed(ctx, f.err, f.trip)
		v.endChildSpan(f.span, f.to.Node, err)
		return f.to.Node, err
	}
	if f.to != c {
		f.to.Reason = placement.ReasonHedge
		v.prepareReceipt(f.to)
	}
	f.trip.ensureAccepted(f.load, time.Now())
	v.receipt.Hop, v.timing = time.Since(f.sent), timing{handed: f.sent}
	v.readRun(f.resp.Header)
	v.route.recordLatency(v.receipt.Hop - f.to.Score.Way)
	if f.resp.Header.Get(hopStart) == StartCold {
		v.recordColdStart(StartCold, v.receipt.Hop-f.to.Score.Way-f.to.Score.Service)
	}
	err := v.relay(f.to.Node, f.resp, f.trip)
	if v.proxy.cfg.LoadOf != nil {
		if last, ok := v.proxy.cfg.LoadOf(f.resp); ok {
			f.load = last
		}
	}
	f.trip.report(f.load, time.Now())
	v.proxy.metrics.hops.WithLabelValues(hopOutcome(err)).Inc()
	v.endChildSpan(f.span, f.to.Node, err)
	return f.to.Node, err
}

// newHopAttempt prepares a request to a peer.
func (v *requestState) newHopAttempt(ctx context.Context, c *placement.Candidate, tr *peerRequest, cold bool) *hopAttempt {
	cfg := &v.proxy.cfg
	f := &hopAttempt{to: c, trip: tr}
	ctx, f.cancel = context.WithCancelCause(ctx)
	meta := hopMeta{
		facts: v.facts, function: v.fn.Name, revision: v.revision(c.Node), entry: cfg.Self,
		path: []perigee.NodeID{cfg.Self}, cold: cold, alone: v.alone, depth: perigee.DepthFrom(ctx), caller: perigee.CallerFrom(ctx),
	}
	if v.up != nil {
		meta.upgrade = webSocket
	}
	if deadline, ok := v.deadline(ctx); ok {
		meta.timeout = max(time.Millisecond, time.Until(deadline))
	}
	ctx = noDeadlineContext{ctx} // meta carries the timeout to the worker
	if cfg.WithAccepted != nil {
		ctx = cfg.WithAccepted(ctx, func(l perigee.Load) { tr.markAccepted(l, time.Now()) })
	}
	if v.alone && cfg.WithPatience != nil {
		ctx = cfg.WithPatience(ctx)
	}
	f.out = v.out.WithContext(v.early.contextFor(ctx, f))
	f.out.Header = v.out.Header.Clone()
	dropInternal(f.out.Header) // an earlier local attempt may have added internal headers
	f.out.Body = v.attemptBody()
	meta.put(f.out.Header)
	f.span = v.startChildSpan("hop", SpanClient, f.out.Header)
	return f
}

// sendHedged sends the request, hedges it if allowed, and returns the winning attempt.
func (v *requestState) sendHedged(ctx context.Context, f *hopAttempt, others []placement.Candidate) *hopAttempt {
	now := time.Now()
	second := v.hedgeCandidate(others, now)
	unusual, known := v.route.hedgeDelay()
	if second == nil || !known {
		f.send(v.proxy.cfg.Hops)
		return f
	}
	winner, loser := raceWithHedge(v.proxy.cfg.Hops, f, f.to.Score.Way+unusual, func() *hopAttempt {
		tr, ok := v.proxy.peers.begin(second.Node, v.revision(second.Node), v.view.Observed.Nodes, time.Now(), false)
		if !ok {
			return nil
		}
		if !v.route.allowHedge() {
			tr.done()
			return nil
		}
		v.proxy.metrics.hedges.Inc()
		return v.newHopAttempt(ctx, second, &tr, false)
	})
	if loser != nil {
		loser.discard(v.proxy.metrics)
	}
	return winner
}

// attemptBody returns the request body for one attempt.
func (v *requestState) attemptBody() io.ReadCloser {
	if v.up != nil {
		return v.up.reader()
	}
	return v.body.view()
}

// deadline returns the deadline for the response header, assuming no further activity.
func (v *requestState) deadline(ctx context.Context) (time.Time, bool) {
	if v.up != nil {
		return v.up.until, true
	}
	return ctx.Deadline()
}

// hopFailed handles a hop without a response.
func (v *requestState) hopFailed(ctx context.Context, err error, tr *peerRequest) error {
	var hop *perigee.HopError
	switch {
	case ctx.Err() != nil: // not the peer's fault
		err = context.Cause(ctx)
	case v.body.err() != nil: // not the peer's fault either
		err = v.body.err()
	case errors.As(err, &hop):
		tr.refused(hop, time.Now())
	default:
		tr.lost(time.Now())
		err = fmt.Errorf("%w: %v", errLost, err)
	}
	if hop != nil {
		v.resetReceipt()
	}
	v.proxy.metrics.hops.WithLabelValues(hopOutcome(err)).Inc()
	return err
}

// hopOutcome returns the metric label for the result of a hop.
func hopOutcome(err error) string {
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

// relay passes a peer's response to the client.
func (v *requestState) relay(node perigee.NodeID, resp *http.Response, tr *peerRequest) error {
	defer resp.Body.Close()
	if err := v.readHopHeader(node, resp.Header); err != nil {
		var hop *perigee.HopError
		if errors.As(err, &hop) {
			tr.refused(hop, time.Now())
			v.resetReceipt()
		} else {
			tr.answered()
		}
		return err
	}
	tr.answered()
	announceTrailer(resp)
	copyHeader(v.response.Header(), resp)
	if v.up != nil && resp.StatusCode == http.StatusOK && resp.Header.Get(hopUpgrade) == webSocket {
		resp.StatusCode = http.StatusSwitchingProtocols
	}
	v.response.WriteHeader(resp.StatusCode)
	if v.response.headerErr != nil {
		return v.response.headerErr
	}
	if err := v.copyBody(resp); err != nil {
		if errors.Is(err, errLost) && v.body.err() == nil {
			tr.lost(time.Now())
		}
		return err
	}
	v.readFuel(resp.Trailer)
	sendTrailer(v.response.Header(), resp)
	return nil
}

// readFuel reads the fuel that a worker reports in a header or trailer.
func (v *requestState) readFuel(h http.Header) {
	number, partial := strings.CutSuffix(h.Get(hopFuel), ";"+paramPartial)
	if fuel, err := strconv.ParseUint(number, 10, 64); err == nil {
		v.report(Result{Fuel: fuel, Partial: partial})
	}
}

// readHopHeader reads the hop metadata of a worker's response, and returns the error that it reports, if any.
func (v *requestState) readHopHeader(node perigee.NodeID, h http.Header) error {
	if code := perigee.RefuseCode(h.Get(hopRefused)); code != "" {
		if !isRefuseCode(code) {
			code = perigee.RefusedNotHere // unknown code from a newer release
		}
		return &perigee.HopError{Node: node, Code: code, Limit: h.Get(hopLimit)}
	}
	if start := h.Get(hopStart); start == StartWarm || start == StartImage || start == StartCold {
		v.receipt.Start = start
	}
	v.readFuel(h)
	switch fault := h.Get(hopFault); fault {
	case "":
	case faultInternal:
		return errLost
	default:
		detail := h.Get(hopDetail)
		limit := h.Get(hopLimit)
		if !knownLimit(limit) {
			limit = ""
		}
		return &GuestError{Kind: Fault(fault), Detail: detail[:min(len(detail), maxHopDetail)], Limit: limit}
	}
	return nil
}

// isRefuseCode reports whether a worker of this release uses the code.
func isRefuseCode(c perigee.RefuseCode) bool {
	switch c {
	case perigee.RefusedOverloaded, perigee.RefusedDraining, perigee.RefusedNotHere, perigee.RefusedNotAllowed, perigee.RefusedDeadline:
		return true
	}
	return false
}
