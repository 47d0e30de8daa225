package process

import (
	"cmp"
	"context"
	"crypto/rand"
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
	"github.com/perigee-edge/perigee/internal/sys/scope"
	"github.com/perigee-edge/perigee/internal/sys/timeline"
	"github.com/perigee-edge/perigee/internal/sys/tracing"
	"github.com/perigee-edge/perigee/runtime/abi"
)

// Attribution describes a server that says for which request it makes each call (js/v8/run.ts). The node runs the call in that
// request's context, so bookmarks, timings, transactions and leases work as they do in WebAssembly.
//
// Bundles contain the other side, so the protocol may only be extended. callHeader has these words:
//
//	in a request            a token, the tag for log lines, and the result of Describe
//	in its response         "working" or "done", and the escaped exception; only with background work or status 500
//	in a call to NodePort   the token, and the host before any redirect
//	in the call's response  "failed", if the body is an error of the node
//
// A DELETE to workHost ends the background work, and a PUT announces work that has begun after the response's header. A GET
// returns a workDeadline.
type Attribution struct {
	Translate func(line string) string     // maps the positions in a log line to source files
	Describe  func(context.Context) string // returns a word that a request needs in advance; may be nil
}

const (
	callHeader = "Perigee-Call"
	workHost   = "work.node.internal"

	// defaultWorkTimeout limits the background work of a function without limits.timeout.
	defaultWorkTimeout = 30 * time.Second
)

// attribution holds the requests of one instance.
//
// They can pass values to each other through global variables. A leased read of one therefore holds back the writes of all, and
// whatever one receives is an input of the others (see package scope).
type attribution struct {
	instance *instance
	server   http.Server
	leases   scope.Leases
	inputs   atomic.Uint64 // counts everything that the process has received
	sockets  atomic.Int32  // the open WebSockets of clients, whose messages the instance does not see

	mu   sync.Mutex // guards runs and their marked fields
	runs map[string]*run
}

// run is one request with its background work. The methods that an exchange calls do nothing if it is nil.
type run struct {
	owner     *attribution
	token     string
	logTag    string          // see requestTag; it is empty if the process has asked for the run
	ctx       context.Context // has the request's values, and is never canceled
	scope     scope.Scope
	timelines timeline.Shared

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
}

func newAttribution(in *instance) *attribution {
	if in.pool.spec.Attribution == nil {
		return nil
	}
	return &attribution{instance: in, runs: map[string]*run{}}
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

	words := q.token + " " + q.logTag
	if describe := a.instance.pool.spec.Attribution.Describe; describe != nil {
		words += " " + describe(ctx)
	}
	r.Header = maps.Clone(r.Header)
	r.Header[callHeader] = []string{words}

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
	q := &run{owner: a, token: token, holds: 1, responding: responding}
	q.scope.Leases = &a.leases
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
	return fmt.Sprintf("%.300s", strings.Join(printable, " "))
}

// endResponse is called with the request's context when the response is complete or has failed.
func (q *run) endResponse(ctx context.Context) {
	if q == nil {
		return
	}
	q.timelines.Leave(timeline.From(ctx))

	q.owner.mu.Lock()
	q.responding = false
	q.owner.mu.Unlock()
	q.addWork(0)
	q.release()
}

// addWork records that background work has begun or ended. After the response, the work counts as a request for at most
// limits.timeout, so that a restart waits for it. The caller must have a hold.
func (q *run) addWork(n int) {
	in := q.owner.instance
	q.owner.mu.Lock()
	defer q.owner.mu.Unlock()
	q.work += n

	switch {
	case q.work > 0 && q.workTimer == nil && !q.responding && in.addRequest():
		q.holds++
		q.workEndsAt = time.Now().Add(q.owner.workTimeout())
		q.workTimer = time.AfterFunc(q.owner.workTimeout(), func() {
			q.release()
			in.pool.release(in)
		})
	case q.work <= 0 && q.workTimer != nil:
		if q.workTimer.Stop() {
			q.workTimer.Reset(0) // its function needs the lock
		}
		q.workTimer = nil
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
}
