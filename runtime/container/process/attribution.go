package process

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/container/workerd"
)

// Attribution describes a server that says for which request it makes each call (js/v8/run.ts). The node runs the call in that
// request's context, so bookmarks, timings, transactions and leases work as they do in WebAssembly.
//
// Bundles contain the other side, so the protocol may only be extended. callHeader has these words:
//
//	in a request            a token, the tag for log lines, the result of Describe, and "uncached" if IsCacheEmpty
//	in its response         "working" or "done", and the escaped exception; only with background work or status 500
//	in a call to NodePort   the token, and the host before any redirect
//	in the call's response  "failed", if the body is an error of the node
//
// A DELETE to workHost ends the background work, and a PUT announces work that has begun after the response's header. A GET
// returns a workDeadline. A POST waits for the proofs of the request's leased reads.
type Attribution struct {
	Translate    func(line string) string     // maps the positions in a log line to source files
	Describe     func(context.Context) string // returns a word that a request needs in advance; may be nil
	IsCacheEmpty func() bool                  // saves the lookup in the Cache API with which some frameworks begin a page; may be nil

	// Join gives the WebSocket of a Durable Object to the client (see joinHeader). It may be nil.
	Join func(handshake context.Context, channel string) error
}

const (
	callHeader = "Perigee-Call"
	workHost   = "work.node.internal"

	// A run that ends with less than minRemaining of its time has been stopped by its limit.
	minRemaining = 100 * time.Millisecond
)

// attribution holds the requests of one instance.
//
// They can pass values to each other through global variables. Whatever one receives is therefore an input of the others (see
// package scope).
type attribution struct {
	instance *instance
	server   http.Server
	notifier notifier
	usesTCP  bool
	leases   scope.Leases  // the leased reads of all requests, for which any output waits that names no run
	inputs   atomic.Uint64 // counts everything that the process has received
	sockets  atomic.Int32  // the open WebSockets of clients, whose messages the instance does not see

	mu    sync.Mutex // guards the fields below, and the marked fields of the runs
	runs  map[string]*run
	ended map[string]int64 // see notice.Ended
}

// run is one request with its background work. The methods that an exchange calls do nothing if it is nil.
type run struct {
	owner     *attribution
	token     string
	logTag    string          // see requestTag; it is empty if the process has asked for the run
	ctx       context.Context // has the request's values, and is never canceled
	scope     scope.Scope
	timelines timeline.Shared
	calls     atomic.Int32 // those in progress

	// causesWrites is set if the response may acknowledge a message, or be stored by the calling function.
	causesWrites bool

	// attribution.mu guards the fields below.
	holds       int         // the response, the background work, the WebSocket and each call have one
	knownInputs uint64      // the part of attribution.inputs that the scope accounts for
	work        int         // announcements of background work, less its ends, which may overtake them
	workTimer   *time.Timer // this is set while the work has its hold
	workEndsAt  time.Time   // when the process must cancel the work
	responding  bool
	hasSocket   bool
	hadSocket   bool
	abandoned   bool // the client is gone, and the process has yet to report that the handler has finished
	timedOut    bool
}

func newAttribution(in *instance) *attribution {
	if in.pool.spec.Attribution == nil {
		return nil
	}
	a := &attribution{instance: in, usesTCP: workerd.NeedsNetwork(in.pool.manifest), runs: map[string]*run{}, ended: map[string]int64{}}
	a.notifier.owner, a.notifier.urgent = a, make(chan struct{}, 1)
	return a
}

// begin adds a token to a request. The caller must call endResponse.
func (a *attribution) begin(r *http.Request) *run {
	if a == nil {
		return nil
	}
	ctx := r.Context()
	q := a.newRun(context.WithoutCancel(ctx), rand.Text(), true)
	q.causesWrites = r.Header["Perigee-Trigger"] != nil || perigee.DepthFrom(ctx) > 0
	q.timelines.Join(timeline.From(ctx))

	q.logTag = cmp.Or(r.Header.Get(abi.RequestID), "-")
	if trace := tracing.From(ctx); trace != nil {
		q.logTag += traceSeparator + trace.TraceID()
	}

	var description, cache string
	protocol := a.instance.pool.spec.Attribution
	if protocol.Describe != nil {
		description = protocol.Describe(ctx)
	}
	if protocol.IsCacheEmpty != nil && protocol.IsCacheEmpty() {
		cache = "uncached"
	}
	r.Header = maps.Clone(r.Header)
	r.Header[callHeader] = []string{q.token + " " + q.logTag + " " + description + " " + cache}

	a.inputs.Add(1)
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = struct {
			io.Reader
			io.Closer
		}{a.asInput(r.Body), r.Body}
	}
	return q
}

// newRun returns a run with one hold.
func (a *attribution) newRun(ctx context.Context, token string, responding bool) *run {
	q := &run{owner: a, token: token, holds: 1, responding: responding, workEndsAt: time.Now().Add(a.workTimeout())}
	q.scope.Leases = a.leases.NewPart()
	q.ctx = q.timelines.Context(scope.With(ctx, &q.scope))

	a.mu.Lock()
	defer a.mu.Unlock()
	a.runs[token] = q
	return q
}

// hold returns the run with a token, which the caller must release, or nil if it has ended.
func (a *attribution) hold(token string) *run {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.runs[token]
	if q != nil {
		q.holds++
	}
	return q
}

func (q *run) release() {
	a := q.owner
	a.mu.Lock()
	q.holds--
	hasEnded := q.holds == 0
	if hasEnded {
		delete(a.runs, q.token)
	}
	a.mu.Unlock()

	if hasEnded {
		q.scope.Close()
	}
	a.instance.calls.fuel.Add(uint64(q.scope.Settle(0, 0)))
	a.retireIfOutdated()
}

// takeOutcome reads the header of the response, and returns the exception that has failed the request, or "".
func (q *run) takeOutcome(resp *http.Response) (exception string) {
	if q == nil {
		return ""
	}
	state, escaped, _ := strings.Cut(resp.Header.Get(callHeader), " ")
	if state == "working" {
		q.addWork(1)
	}

	switch {
	case resp.StatusCode != http.StatusInternalServerError:
		return ""
	case state == "":
		return "workerd has failed the request, for example because it awaited a promise that could never settle"
	}
	exception, _ = url.PathUnescape(escaped)
	printable := strings.FieldsFunc(strings.ToValidUTF8(exception, ""), unicode.IsControl) // terminals show the text
	return fmt.Sprintf("%.1000s", strings.Join(printable, " "))
}

// endResponse is called with the request's context when the response is complete or has failed.
func (q *run) endResponse(ctx context.Context, isComplete bool) {
	if q == nil {
		return
	}
	q.timelines.Leave(timeline.From(ctx))

	q.owner.mu.Lock()
	q.responding = false
	q.abandoned = q.abandoned || !isComplete
	q.timedOut = !isComplete && errors.Is(context.Cause(ctx), context.DeadlineExceeded)
	q.workEndsAt = time.Now().Add(q.owner.workTimeout())
	q.updateLocked()
	q.owner.mu.Unlock()
	q.release()
}

// addWork records that background work has begun or ended. The caller must have a hold.
func (q *run) addWork(n int) {
	q.owner.mu.Lock()
	defer q.owner.mu.Unlock()
	q.work += n
	q.updateLocked()
}

// updateLocked must follow each change of the run's state. Background work, and a handler without a client, count as a request
// for at most limits.timeout, so that they are billed and a restart waits for them.
func (q *run) updateLocked() {
	if q.responding {
		return
	}
	if q.abandoned {
		q.owner.notifier.hurry()
	}

	if q.work > 0 || q.abandoned {
		q.holdForWorkLocked()
		return
	}
	if q.workTimer != nil && q.workTimer.Stop() {
		q.workTimer.Reset(0) // its function needs the lock
	}
	q.workTimer = nil
	q.noteEndLocked()
}

func (q *run) holdForWorkLocked() {
	if q.workTimer != nil {
		return
	}
	a, in := q.owner, q.owner.instance
	isCounted := in.addRequest()
	q.holds++
	if q.hasSocket {
		q.workEndsAt = time.Now().Add(a.workTimeout())
	}

	// The script reports the end of the time by itself, with a warning, so it gets a head start.
	var timer *time.Timer
	timer = time.AfterFunc(time.Until(q.workEndsAt)+minRemaining, func() {
		a.mu.Lock()
		if q.workTimer == timer {
			q.workTimer, q.abandoned = nil, false
			q.noteEndLocked()
		}
		a.mu.Unlock()

		q.release()
		if isCounted {
			in.pool.release(in)
		}
	})
	q.workTimer = timer
}

// noteEndLocked lets the process clean up after the run, unless its WebSocket is still open.
func (q *run) noteEndLocked() {
	if q.hasSocket {
		return
	}
	a, remaining := q.owner, time.Until(q.workEndsAt)
	if q.timedOut || remaining < min(minRemaining, a.workTimeout()/2) {
		remaining = 0
	}

	a.ended[q.token] = remaining.Milliseconds()
	if a.usesTCP || a.notifier.usesTmp.Load() || remaining == 0 || q.calls.Load() > 0 {
		a.notifier.hurry()
	}
}

// addRequest delays the instance's end until pool.release is called. It returns false if it is too late for that.
func (in *instance) addRequest() bool {
	in.pool.executor.mu.Lock()
	defer in.pool.executor.mu.Unlock()
	if in.state == retired && in.requests == 0 {
		return false
	}
	in.requests++
	return true
}

// trackSocket keeps the run until its client's WebSocket is closed, and then calls closed.
func (q *run) trackSocket(closed func()) func() {
	if q == nil {
		return closed
	}
	a := q.owner
	a.hold(q.token)
	a.sockets.Add(1)
	q.setHasSocket(true)

	return sync.OnceFunc(func() {
		a.inputs.Add(1)
		a.sockets.Add(-1)
		q.setHasSocket(false)
		q.release()
		closed()
	})
}

func (q *run) setHasSocket(has bool) {
	q.owner.mu.Lock()
	defer q.owner.mu.Unlock()
	q.hasSocket = has
	q.workEndsAt = time.Now().Add(q.owner.workTimeout()) // the work may have waited for the socket's end
	if has || q.responding {
		return
	}

	q.hadSocket, q.abandoned = true, true // the listeners of the close event have yet to run
	if q.workTimer != nil && q.workTimer.Stop() {
		q.workTimer.Reset(q.owner.workTimeout() + minRemaining)
	}
	q.updateLocked()
}
