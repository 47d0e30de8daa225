package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime"
)

const (
	maxProbeAttempts       = 3 // a probe is retried because its failure may be transient
	probeRetryDelay        = 200 * time.Millisecond
	healthProbeTimeout     = 10 * time.Second // timeout for the health path
	routeProbeTimeout      = 40 * time.Second // timeout for the first route; the default limits.timeout should expire first
	streamingProbeDuration = time.Second      // how long a streaming response must run without a crash
)

// probeResult is the result of probing a revision during its canary run.
type probeResult struct {
	summary        string // describes the request and its result
	failed         bool
	usedHealthPath bool // the probe used the health path, which even a first revision must pass
	retryable      bool // a retry may succeed
}

// probe sends a test request to a revision during its canary run. The health path must respond with a status below 500.
// Without a health path, the first route is requested before the revision goes live, and only a crash or an exception
// fails it.
func (r *Replicator) probe(rev *perigee.Revision, h *localRevision) {
	ask := r.probeRoute
	if rev.Manifest.Health != "" {
		ask = r.probeHealth
	}
	var got probeResult
	for range maxProbeAttempts {
		if got = ask(rev, h); !got.retryable || r.lifetimeCtx.Err() != nil {
			break
		}
		backoff.Sleep(r.lifetimeCtx, probeRetryDelay)
	}
	if r.lifetimeCtx.Err() == nil {
		r.canaries.recordProbe(rev.ID, got)
	}
}

// Answered waits for a revision's probe result. It returns an error if the canary run failed. probeSummary is empty if
// ctx was canceled first, and probed is false if there was no probe.
func (r *Replicator) Answered(ctx context.Context, id perigee.RevisionID) (probeSummary string, probeFailed, probed bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.lifetimeCtx, cancel)()
	got, probed := r.canaries.awaitProbe(ctx, id)
	if state, why := r.canaries.state(id); state == perigee.TrialFailed {
		return "", true, probed, errors.New(why)
	}
	return got.summary, got.failed, probed, nil
}

// StartWarning returns a warning about the startup of a loaded revision for its author, or "".
func (r *Replicator) StartWarning(id perigee.RevisionID) string { return r.wasm.StartWarning(id) }

func (r *Replicator) probeHealth(rev *perigee.Revision, h *localRevision) probeResult {
	ctx, cancel := context.WithTimeout(r.lifetimeCtx, healthProbeTimeout)
	defer cancel()
	host, path := rev.Manifest.Name+".internal", rev.Manifest.Health
	code, err := r.sendProbe(ctx, rev, h, host, path, func() {})
	got := probeResult{summary: fmt.Sprintf("GET %s: %d", path, code), failed: err != nil || code >= 500, usedHealthPath: true}
	if err != nil {
		got.summary = fmt.Sprintf("GET %s: %v", path, err)
	}
	got.retryable = got.failed
	return got
}

func (r *Replicator) probeRoute(rev *perigee.Revision, h *localRevision) probeResult {
	ctx, cancel := context.WithTimeout(r.lifetimeCtx, routeProbeTimeout)
	defer cancel()
	var route perigee.Route
	if len(rev.Manifest.Routes) > 0 {
		route = rev.Manifest.Routes[0]
	}
	if route.Host == "" {
		route.Host = rev.Manifest.Name + "." + r.gossip.View().Desired.Domain
	}
	code, err := r.sendProbe(ctx, rev, h, route.Host, route.Path, func() { time.AfterFunc(streamingProbeDuration, cancel) })
	at := "https://" + route.Host + cmp.Or(route.Path, "/")
	if code > 0 && ctx.Err() != nil {
		err = nil // the probe itself canceled a long response
	}
	if err == nil {
		return probeResult{summary: fmt.Sprintf("GET %s: %d", at, code)}
	}
	var thrown uncaughtException
	if errors.As(err, &thrown) {
		text := fmt.Sprintf("GET %s: %v", at, err)
		if r.servingRevisionThrows(rev, route, thrown) {
			return probeResult{summary: text + "; the serving revision throws the same exception"}
		}
		return probeResult{summary: text, failed: true, retryable: true}
	}
	var guest *runtime.GuestError
	bad := errors.As(err, &guest) && ctx.Err() == nil // overload and probe timeouts are not the guest's fault
	if bad {
		err = guest // omit the function name
	}
	return probeResult{summary: fmt.Sprintf("GET %s: %v", at, err), failed: bad, retryable: ctx.Err() == nil && (!bad || guest.Kind != runtime.GuestDeadline)}
}

// uncaughtException is the error of a request that failed with status 500 because the guest threw an exception.
type uncaughtException string

func (e uncaughtException) Error() string { return "uncaught exception: " + string(e) }

// servingRevisionThrows reports whether the serving revision of a function throws the same exception on a route. If so, the
// probe says nothing about the new revision: a webhook receiver, for example, may parse the body of every request.
func (r *Replicator) servingRevisionThrows(rev *perigee.Revision, route perigee.Route, thrown uncaughtException) bool {
	view := r.gossip.View()
	fn := view.Desired.Functions[rev.Manifest.Name]
	if fn != nil {
		fn = r.rollouts.On(view, fn, r.self().ID)
	}
	ctx, cancel := context.WithTimeout(r.lifetimeCtx, healthProbeTimeout)
	defer cancel()
	if fn == nil || fn.Live.ID == rev.ID || r.loadOnDemand(ctx, fn.Live) != nil {
		return false
	}
	h := r.lookup(fn.Live.ID)
	if h == nil {
		return false
	}
	_, err := r.sendProbe(ctx, fn.Live, h, route.Host, route.Path, func() { time.AfterFunc(streamingProbeDuration, cancel) })
	return errors.Is(err, thrown)
}

// sendProbe sends a request to a revision as a gateway would. It calls onResponseStart when the response starts and
// returns the status, or 0 if there was no response.
func (r *Replicator) sendProbe(ctx context.Context, rev *perigee.Revision, h *localRevision, host, path string, onResponseStart func()) (code int, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, (&url.URL{Scheme: "http", Host: host, Path: cmp.Or(path, "/")}).String(), nil)
	if err != nil {
		return 0, err
	}
	req.RequestURI, req.RemoteAddr = req.URL.RequestURI(), "127.0.0.1:0"
	req.Header = http.Header{
		"User-Agent": {"perigee/" + perigee.Version}, "X-Forwarded-Proto": {"https"}, "X-Forwarded-Host": {host},
		"X-Forwarded-For": {"127.0.0.1"},
	}
	asked := stripRoutePrefix(&rev.Manifest, r.gossip.View().Desired.Domain, req)
	w := &statusRecorder{header: http.Header{}, onHeader: onResponseStart}
	used, err := r.executorOf(rev).Invoke(ctx, rev.ID, w, asked, h.transports.nextHandlerFor(req.URL.Path, asked.URL.Path))
	if err == nil && used.Exception != "" {
		return w.code, uncaughtException(used.Exception)
	}
	if err == nil {
		w.WriteHeader(http.StatusOK) // an empty response has no explicit status
	}
	return w.code, err
}

// statusRecorder is a ResponseWriter that records the status and discards the body.
type statusRecorder struct {
	header   http.Header
	code     int
	once     sync.Once
	onHeader func()
}

func (w *statusRecorder) Header() http.Header { return w.header }

func (w *statusRecorder) WriteHeader(code int) {
	if code >= 200 { // ignore informational responses
		w.once.Do(func() {
			w.code = code
			w.onHeader()
		})
	}
}

func (w *statusRecorder) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return len(b), nil
}
