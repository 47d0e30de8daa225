package worker

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/cluster/signedurl"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/placement/clientregion"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/container/process"
	"github.com/perigee-edge/perigee/runtime/host/egress"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// Local lets edgeproxy invoke functions on this node.
type Local struct {
	// ObjectCrashed is called when a Durable Object with a jurisdiction fails. It is optional, and must be set before any use.
	ObjectCrashed func(within, function string, rev perigee.RevisionID, request string, err *runtime.GuestError)
	// CrashedInTrace is the same for a sampled request.
	CrashedInTrace func(trace, function string, rev perigee.RevisionID, request string, err *runtime.GuestError)
	// Requests learns the host and jurisdiction of each request while it runs. It is optional too.
	Requests interface {
		Begin(id, host, within string)
		End(id string)
	}

	replicator   *Replicator
	usage        *usage.Table
	budgets      *billing.Budgets
	transfers    transferCounts
	onGuestError func(function string, rev perigee.RevisionID, request string, err *runtime.GuestError) // called when a guest fails
}

// NewLocal returns a Local that records each request in table and enforces budgets.
func NewLocal(rep *Replicator, table *usage.Table, budgets *billing.Budgets, crashed func(string, perigee.RevisionID, string, *runtime.GuestError)) *Local {
	return &Local{replicator: rep, usage: table, budgets: budgets, onGuestError: crashed}
}

// Invoke runs a revision on this node. The live revision is loaded on demand, which happens if it is only stored here
// or no replica could serve the request. Any other revision that is not loaded is rejected with RefusedNotHere.
func (l *Local) Invoke(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (edgeproxy.Result, error) {
	if signedurl.Matches(fn, r.URL) {
		timeline.From(ctx).Enter(timeline.Transfer)
		return l.serveSignedURL(ctx, fn, rev, w, r)
	}
	if l.Requests != nil {
		id := r.Header.Get(edgeproxy.HeaderRequestID)
		l.Requests.Begin(id, r.Host, reqctx.Jurisdiction(ctx))
		defer l.Requests.End(id)
	}
	if manifest.SharesInstance(&fn.Live.Manifest) {
		rev = l.replicator.singleRevision(fn.Name, rev)
	}
	other := l.otherRevisionFile(ctx, fn.Name, rev, w, r)
	res, err := l.invoke(ctx, fn, rev, w, r, other)
	if other != nil && other.found {
		return other.serve()
	}
	return res, err
}

// exemptsFiles reports whether gateways may keep the files that a revision serves now. During a traffic split, a response
// may hold a file of the other revision.
func (l *Local) exemptsFiles(fn *perigee.Function, rev perigee.RevisionID) bool {
	if !manifest.GatewaysKeepFiles(fn) {
		return false
	}
	current := l.replicator.cfg.Gossip.View().Desired.Functions[fn.Name]
	return current != nil && current.Split == nil && current.Live.ID == rev
}

// invoke runs one revision. If other is set, it discards a 404 response that the other revision can replace.
func (l *Local) invoke(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request, other *splitFile) (edgeproxy.Result, error) {
	res, h, err := l.ensureLoaded(ctx, fn, rev, w)
	if err != nil {
		return res, err
	}

	// A revision without RPC sessions would take the call for an ordinary request.
	if !h.rev.Manifest.RPCSessions && reqctx.IsRPCSession(r.Header) {
		signalAccepted(w)
		reqctx.DeclineRPCSession(w)
		return res, nil
	}

	if r = l.passJobGate(h, w, r); r == nil {
		return res, nil
	}

	spent := timeline.From(ctx)
	spent.Enter(timeline.Queue)

	// If the budget's coordinator must be asked, the request is accepted first, so that the gateway does not take the wait
	// for an unresponsive node.
	spending, err := l.budgets.For(fn.Name).Begin(ctx, func() { signalAccepted(w) })
	if err != nil {
		return res, l.translateError(rev, err)
	}
	spendingEnded := false
	defer func() {
		if !spendingEnded {
			spending.End()
		}
	}()

	// If this process was paused, another node may have taken over the single instance.
	if err := l.replicator.leases.confirmOverduePrimary(ctx, h.rev); err != nil {
		return res, l.notLoadedError(err)
	}
	if isSingleOnV8(&h.rev.Manifest) {
		if err := l.replicator.leaseV8Process(h.rev); err != nil {
			return res, l.notLoadedError(err)
		}
	}

	// The session tells the storage where the request comes from, and lets it see its own writes. A cold start discards
	// the gateway's vote for the primary, because the startup may have read something newer.
	ctx = l.withStateSession(ctx, fn, h, r, res.Start == edgeproxy.StartCold)
	l.countSingleRequest(ctx, &h.rev.Manifest) // a single instance's primary follows its requests
	if h.rev.Manifest.HasTenants() {
		defer l.replicator.cfg.SQL.BeginRequest(ctx, fn.Name)()
	}

	m := &meteredWriter{
		ResponseWriter: w,
		timeline:       spent,
		result:         res,
		requestUsage: requestUsage{
			table:     l.usage,
			coldStart: res.Start == edgeproxy.StartCold,
			spending:  spending,
			key: usage.Key{
				Function: fn.Name,
				Revision: rev,
				Region:   l.replicator.cfg.Self().Region,
				Caller:   usageCaller(ctx, r),
				Account:  h.rev.Manifest.Account,
			},
		},
		isHeadRequest: r.Method == http.MethodHead,
		secrets:       l.replicator.cfg.Secrets,
	}
	defer m.finishAfterPanic()

	// asked is the request as the function sees it.
	asked := stripRoutePrefix(&h.rev.Manifest, l.replicator.cfg.Gossip.View().Desired, r)
	if l.replicator.cfg.Disposable { // under `perigee dev`, the function sees the browser's address
		asked = reqctx.RestoreDevOrigin(asked)
	}
	isUpgrade := r.Header.Get("Upgrade") != ""
	if isUpgrade && isSingleOnV8(&h.rev.Manifest) {
		defer l.trackV8Socket(fn.Name)()
	}
	residentCtx := ctx
	ctx, trace := l.replicator.traceRoundTrips(ctx, fn, rev, r) // the route is placed by its round trips to data
	if fn.Live.Manifest.HasObjects() {                          // the trace must see whether an object accepts the socket; see socketEndsAtPrimary
		residentCtx = ctx
	}

	// A resident instance outlives its request: it is a single instance, or it serves a WebSocket. The binding only
	// allows the runtime to use one, and is nil if the request cannot need one.
	resident := l.bindResident(residentCtx, h, m.key, isUpgrade)
	if resident != nil || isUpgrade {
		ctx = mailbox.WithBinding(ctx, resident)
		defer abortUnservedSocket(resident)
	}

	if isUpgrade { // data after the headers belongs to the socket or the origin, not to the request
		c := *asked
		c.Body, c.ContentLength = http.NoBody, 0
		ctx, m.upgrade = egress.WithUpgrade(ctx) // holds the connection if an origin accepts the handshake
		asked = &c
	}
	defer m.closeUnusedUpgrade()

	if other != nil {
		m.replaceNotFound = other.find
	}

	began := time.Now()
	if h.servesFile(asked) {
		m.result.PublicFile = l.exemptsFiles(fn, rev) && h.transports.staticFiles.hasFileForEveryClient(asked)
		m.Meter(func() runtime.Usage {
			return runtime.Usage{Start: runtime.StartReset, Wall: time.Since(began), Final: true}
		})
		spent.Enter(timeline.Transfer)
		m.Accept()
		h.transports.nextHandlerFor(r.URL.Path, asked.URL.Path).ServeHTTP(m, asked)
		m.finishMetering(m.readUsage(), nil)
		l.countResponse(h, false)
		l.replicator.recordRoundTrips(ctx, fn, rev, r, trace, began, m.status, nil)
		return res, nil
	}

	// A single instance interleaves its requests, so a callee's placement.callers has to consider all of its clients.
	if manifest.SharesInstance(&h.rev.Manifest) && manifest.MakesCalls(&h.rev.Manifest) {
		clients, region := l.replicator.leases.clientsOf(fn.Name), clientregion.Of(ctx)
		clients.Enter(region)
		defer clients.Leave(region)
	}
	m.explainsRefusal = r.Header.Get(edgeproxy.HeaderTrigger) == "" // a trigger treats all exceptions alike

	// A canary run must not pass while its requests hang.
	m.unanswered = &h.unanswered
	m.unanswered.Add(1)
	if !l.replicator.isSplitCandidate(h.rev) { // a candidate is judged by comparison with the live revision instead
		m.stopHangWatch = l.replicator.cfg.Canaries.watchForHang(ctx, h.rev, r)
	}
	defer m.markAnswered()

	used, err := l.replicator.executorOf(h.rev).Invoke(ctx, rev, m, asked, h.transports.nextHandlerFor(r.URL.Path, asked.URL.Path))
	if errors.Is(err, runtime.ErrNotLoaded) { // its code was evicted from the cache, so the guest never started
		l.replicator.markUnloaded(h)
		if res, h, err = l.ensureLoaded(ctx, fn, rev, w); err != nil {
			return res, err
		}
		m.result, m.coldStart, began = res, true, time.Now()
		used, err = l.replicator.executorOf(h.rev).Invoke(ctx, rev, m, asked, h.transports.nextHandlerFor(r.URL.Path, asked.URL.Path))
	}

	used.Exception = m.secrets.Redact(fn.Name, used.Exception)
	err = m.secrets.redactError(fn.Name, err)
	err = withV8Advice(err, &h.rev.Manifest, spent)
	m.finishMetering(used, err)
	began = began.Add(m.result.StartTook - res.StartTook) // the start of a container is no part of the request's duration
	res = m.result
	h.recordDuration(began, m.status, err)
	l.replicator.recordRoundTrips(ctx, fn, rev, r, trace, began, m.status, err)
	l.recordOutcome(fn, rev, h, r, m.status, used.Exception, err)
	res.Fuel, res.Exception = used.Fuel, used.Exception

	// The node had no memory for a large result or argument, and the guest did not catch that error. If explainsRefusal
	// is set, the gateway names that limit instead of sending a bare 500.
	if m.endedByRefusal(err) {
		return res, errBufferRefusal
	}

	// After a WebSocket handshake, the call lasts as long as the socket, which ends at an instance or at the origin.
	if err == nil && resident != nil && resident.Socket != nil {
		spending.End() // the instance's lease accounts for the socket
		spendingEnded = true
		defer l.trackSingleSocket(ctx, &h.rev.Manifest, resident.Socket)() // a single instance's primary follows messages too
		if h.rev.Manifest.PlacesObjects() {
			defer l.replicator.objectSockets.track(fn.Name)() // keeps the function warm here, also for clients that reconnect
		}
		l.serveSocket(ctx, resident, r.Body, w)
	} else if err == nil {
		err = m.tunnelWebSocket(ctx, r.Body)
	}
	return res, l.translateError(rev, err)
}

// recordOutcome reports a guest's error, and counts the request for the revision's canary run and error rate. An error
// that is not the guest's counts for neither.
func (l *Local) recordOutcome(fn *perigee.Function, rev perigee.RevisionID, h *localRevision, r *http.Request, status int, exception string, err error) {
	var guest *runtime.GuestError
	if errors.As(err, &guest) {
		id := r.Header.Get(edgeproxy.HeaderRequestID)
		if trace := tracing.FromHeader(r.Header); trace != nil && l.CrashedInTrace != nil {
			l.CrashedInTrace(trace.TraceID(), fn.Name, rev, id, guest)
		} else {
			l.onGuestError(fn.Name, rev, id, guest)
		}
	}
	if err != nil && guest == nil {
		return
	}

	// The errors of a split's candidate are judged by comparison with the live revision's instead.
	failed := guest != nil || exception != ""
	if l.replicator.cfg.Canaries.recordRequest(rev, failed && !l.replicator.isSplitCandidate(h.rev)) {
		l.replicator.requestRound()
	}
	l.countResponse(h, reqctx.OutcomeOf(reqctx.OutcomeFacts{Status: status, Interrupted: guest != nil}).IsFailure())
}

// countResponse counts a response if it may be one of the revision's first. Later ones take no lock.
func (l *Local) countResponse(h *localRevision, failed bool) {
	if h.responseCount.Load() < responsesToJudge {
		h.responseCount.Add(1)
		l.replicator.cfg.Canaries.recordResponse(h.rev.ID, failed)
	}
}

// ensureLoaded returns a loaded revision, loading it first if it is the live one.
func (l *Local) ensureLoaded(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter) (res edgeproxy.Result, h *localRevision, err error) {
	res.Start = edgeproxy.StartWarm
	began := time.Now()
	h = l.replicator.lookup(rev)
	if state, why := l.replicator.cfg.Canaries.state(rev); state == perigee.CanaryFailed && fn.Rollout != placement.RolloutAll {
		return res, nil, l.notLoadedError(fmt.Errorf("%w: %s", errCanaryFailed, why))
	}
	if h == nil || h.replicaState < perigee.Warm {
		view := l.replicator.cfg.Gossip.View()
		mine := l.replicator.cfg.Rollouts.On(view, fn, l.replicator.cfg.Self().ID)
		if s := l.replicator.cfg.Rollouts.SplitOf(view, view.Desired.Functions[fn.Name]); s.Running() && s.Candidate == rev {
			mine = s.CandidateFunction()
		}
		if mine == nil || mine.Live.ID != rev {
			return res, nil, l.notLoadedError(nil)
		}
		if !l.replicator.placementAllows(view, mine.Live) { // the rule arrived after the request
			return res, nil, &perigee.HopError{Node: l.replicator.cfg.Self().ID, Code: perigee.RefusedNotAllowed}
		}
		signalAccepted(w)
		timeline.From(ctx).Enter(timeline.Start)
		ctx = timeline.With(ctx, nil) // warm-up requests are a part of the start
		if err := l.replicator.loadOnDemand(ctx, mine.Live); err != nil {
			return res, nil, l.notLoadedError(err)
		}
		if h = l.replicator.lookup(rev); h == nil {
			return res, nil, l.notLoadedError(nil)
		}
		res.Start, res.StartTook = edgeproxy.StartCold, time.Since(began)
	}
	h.recordRequest(time.Now())
	return res, h, nil
}

// usageCaller returns the caller that usage is attributed to: the calling function or the entry region.
func usageCaller(ctx context.Context, r *http.Request) string {
	if name := perigee.CallerFrom(ctx); name != "" {
		return "fn:" + name
	}
	return r.Header.Get(edgeproxy.HeaderEntryRegion)
}

func (l *Local) notLoadedError(err error) error {
	return &perigee.HopError{Node: l.replicator.cfg.Self().ID, Code: perigee.RefusedNotHere, Err: err}
}

// translateError converts runtime errors to the errors that edgeproxy expects.
func (l *Local) translateError(rev perigee.RevisionID, err error) error {
	var (
		guest *runtime.GuestError
		full  *runtime.Overload
		spent *billing.SpentError
	)
	switch {
	case errors.As(err, &spent):
		return &edgeproxy.GuestError{Kind: edgeproxy.FaultBudget, Detail: spent.Error()}
	case errors.Is(err, runtime.ErrNotLoaded):
		return l.notLoadedError(nil)
	case errors.Is(err, process.ErrDown):
		return l.notLoadedError(err)
	case errors.As(err, &full):
		load := l.Load(rev)
		return &perigee.HopError{
			Node:  l.replicator.cfg.Self().ID,
			Code:  perigee.RefusedOverloaded,
			Load:  &load,
			Limit: full.Limit,
		}
	case errors.As(err, &guest):
		return &edgeproxy.GuestError{Kind: edgeproxy.Fault(guest.Kind), Detail: guest.Detail, Limit: guest.Limit}
	}
	return err
}

// Load returns a revision's in-flight requests, capacity and median request duration on this node.
func (l *Local) Load(rev perigee.RevisionID) perigee.Load {
	h := l.replicator.lookup(rev)
	load := l.replicator.loadOf(rev, h)
	if h != nil {
		load.Service = h.requestDuration.get(time.Now())
	}
	return load
}

// WarmUp loads a function in the background unless that is already in progress.
func (l *Local) WarmUp(fn *perigee.Function) { l.replicator.warmUp(fn.Live) }
