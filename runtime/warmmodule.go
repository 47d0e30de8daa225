package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/httpwasm"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
)

// Optional exports of a module whose language has a scheduler or a garbage collector; see docs/reference/guest-abi.md.
const (
	afterWarmRequestExport  = "perigee_after_warm_request"
	beforeSnapshotExport    = "perigee_before_snapshot"
	runtimeClockReadsExport = "perigee_runtime_clock_reads"
)

// errSettlingDiscarded means that a module has to be started again, without a call of beforeSnapshotExport.
var errSettlingDiscarded = errors.New("the module's last step before the snapshot failed")

var errTasksRemain = errors.New("leaves a goroutine or task unfinished, which every request would continue: start it during startup, or choose another path")

// finishModuleStartup serves the warm-up requests of a compiled guest that has started, and lets it settle its heap.
// Language engines do both themselves.
func (q *invocation) finishModuleStartup(ctx context.Context, clock *startupClock) error {
	rev := q.rev
	rev.warmUps = nil
	var warnings []string
	if rev.discardedWarmUp == nil {
		for _, path := range rev.spec.Warm {
			status, err := q.serveWarmUp(ctx, clock, path)
			if err != nil {
				return err
			}
			if status >= http.StatusBadRequest {
				warnings = append(warnings, fmt.Sprintf(`the warm-up request GET %s got status %d: check the path in "warm"`, path, status))
			}
		}
	} else {
		warnings = append(warnings, rev.discardedWarmUp.Error())
	}

	if err := q.settleHeap(); err != nil {
		return err
	}
	if err := q.markConstantSeeds(); err != nil {
		return err
	}
	q.addStartupWarnings(warnings)
	return nil
}

// serveWarmUp sends one request to the starting guest. It returns a *warmUpFault if the image must not contain the result.
func (q *invocation) serveWarmUp(ctx context.Context, clock *startupClock, path string) (status int, err error) {
	answer := newAnswerRecorder()
	w := newInvocation(q.runtime, q.rev, q.instance, answer, newWarmUpRequest(path))
	defer w.close()
	w.goOffline(clock)
	w.runtimeClockReads = q.runtimeClockReads

	ctx = w.bindContext(hiddenDeadline{ctx})
	err = q.rev.hooks.serve(ctx, w, w.offline)
	if err == nil {
		err = w.finishWarmUpTasks()
	}
	if err == nil {
		err = w.discountRuntimeClockReads()
	}
	q.runtimeClockReads = w.runtimeClockReads
	w.outbound.Close() // waits for requests that the guest has only begun

	if cause := context.Cause(ctx); cause != nil && cause != errDeadline { // The guest is not at fault.
		return 0, cause
	}
	if cause := w.whyWarmUpIsUnusable(err); cause != "" {
		return 0, &warmUpFault{path: path, cause: cause}
	}
	if w.component != nil {
		if q.rev.startup.handles, err = w.component.Handles(); err != nil {
			return 0, &warmUpFault{path: path, cause: "leaves state that a snapshot cannot hold: " + err.Error()}
		}
	}

	_ = w.exchange.Answer.Finish() // an invalid response has still warmed the guest up
	q.rev.warmUps = append(q.rev.warmUps, warmUpResult{path, answer.words(), w.monotonicReads()})
	return w.exchange.Answer.Status(), nil
}

// goOffline takes storage and the network from a request that has no client, and counts its waits as startup time.
func (q *invocation) goOffline(clock *startupClock) {
	q.preparingImage, q.exchange.Await = true, clock.countWaits(q.exchange.Await)
	q.offline = &offlineServices{}
	q.outbound = outbound.NewCall(q.exchange, q.offline)
	q.outbound.Wake = func() func() { return q.requestSockets().NotifyGuest }
}

// hiddenDeadline is a context that expires without saying when. A Go guest that learns of a deadline reads the time of day
// to apply it, which would spoil the warm-up of every handler that uses its request's context.
type hiddenDeadline struct{ context.Context }

func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

// finishWarmUpTasks calls afterWarmRequestExport, so that the rules for a warm-up request also cover its background work.
func (q *invocation) finishWarmUpTasks() error {
	finish := q.instance.Function(afterWarmRequestExport)
	if finish == nil {
		return nil
	}
	results, err := finish.Call(q.startupContext())
	if len(results) == 1 && uint32(results[0]) > 0 {
		return errTasksRemain
	}
	return err
}

const sharingRemedy = `, which all requests would share: choose another path, or accept that with isolation = "image"`

// whyWarmUpIsUnusable describes what a warm-up request that ended with err has done wrong, or returns "".
func (q *invocation) whyWarmUpIsUnusable(err error) string {
	draws := q.exchange.Draws
	if q.rev.mayShareStartupRandomness {
		draws = abi.Draws{}
	}

	switch err = cmp.Or(err, q.exchange.Err()); {
	case q.offline.missed.Load(): // The guest might remember the failure.
		return "uses storage, the network or next, which are unavailable during startup: choose a path that needs none of them"
	case q.ctx.Err() != nil:
		return "exceeds the time limit of the startup: choose fewer or faster paths"
	case errors.Is(err, errTasksRemain):
		return err.Error()
	case err != nil:
		return fmt.Sprintf("fails (%v): fix the error or choose another path", q.classifyError(q.ctx, err, ""))
	case q.instance.Denied() != "":
		return "runs out of memory: raise limits.memory or choose another path"
	case !q.wasiPreview1.Pristine():
		return errStartupFiles.startup + ": choose another path"
	case draws.Seed != 0 || draws.Others > draws.Times:
		return "generates random values" + sharingRemedy
	case draws.Times > 0:
		return "reads the time of day" + sharingRemedy
	}
	return ""
}

// settleHeap calls beforeSnapshotExport. A collection takes time, and lets the program's other goroutines and finalizers
// run. If that spoils the image, an image without this step is still better than none.
func (q *invocation) settleHeap() error {
	rev, i := q.rev, q.instance
	settle := i.Function(beforeSnapshotExport)
	if settle == nil || rev.discardedSettling {
		return nil
	}

	spare := i.MemoryLimit() - i.MemorySize()
	if i.Shared() || rev.single {
		spare = 0
	}
	draws := q.exchange.Draws
	q.offline = &offlineServices{}
	_, err := settle.Call(q.startupContext(), uint64(spare))
	if err == nil {
		err = q.discountRuntimeClockReads()
	}
	if cause := context.Cause(q.ctx); cause != nil && cause != errDeadline {
		return cause
	}

	sharesValues := q.exchange.Draws != draws && !rev.mayShareStartupRandomness
	if err != nil || sharesValues || q.offline.missed.Load() || !q.wasiPreview1.Pristine() {
		return errSettlingDiscarded
	}
	return nil
}

// discountRuntimeClockReads forgets the new clock reads from which the guest's language runtime only derives statistics.
func (q *invocation) discountRuntimeClockReads() error {
	count := q.instance.Function(runtimeClockReadsExport)
	if count == nil {
		return nil
	}
	results, err := count.Call(q.startupContext())
	if err != nil || len(results) != 1 {
		return err
	}

	total, draws := int(uint32(results[0])), &q.exchange.Draws
	if added := total - q.runtimeClockReads; added > 0 && added <= draws.Times {
		draws.Times -= added
		draws.Others -= added
	}
	q.runtimeClockReads = total
	return nil
}

// startupContext returns the context for a call of an optional export.
func (q *invocation) startupContext() context.Context {
	return httpwasm.NewCall(q.exchange).Context(q.outbound.Context(q.ctx))
}

// newWarmUpRequest returns a request that has no client.
func newWarmUpRequest(path string) *http.Request {
	target, err := url.ParseRequestURI(path)
	if err != nil {
		target = &url.URL{Path: path}
	}
	return &http.Request{
		Method:     http.MethodGet,
		Host:       "localhost",
		URL:        target,
		RequestURI: target.RequestURI(),
		Proto:      "HTTP/1.1",
		ProtoMajor: 1,
		ProtoMinor: 1,
		RemoteAddr: "192.0.2.1:1", // reserved for documentation, so the guest does not trust it as local
		Header:     http.Header{},
		Body:       http.NoBody,
	}
}

// offlineServices stands in for storage, the network and the next handler during a warm-up request.
type offlineServices struct {
	missed atomic.Bool // the guest has tried to use one of them
}

func (s *offlineServices) refuse() error {
	s.missed.Store(true)
	return errors.New("a warm-up request has no network or storage")
}

// RoundTrip implements http.RoundTripper.
func (s *offlineServices) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		_ = r.Body.Close()
	}
	return nil, s.refuse()
}

// ServeHTTP implements http.Handler.
func (s *offlineServices) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, s.refuse().Error(), http.StatusBadGateway)
}
