package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tetratelabs/wazero/sys"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/internal/reqctx/tracing"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/abi/cgi"
	"github.com/perigee-edge/perigee/runtime/abi/outbound"
	"github.com/perigee-edge/perigee/runtime/abi/tcp"
	"github.com/perigee-edge/perigee/runtime/abi/wasihttp"
	"github.com/perigee-edge/perigee/runtime/abi/wasip1"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
	"github.com/perigee-edge/perigee/runtime/sandbox"
)

// invocation holds the state of one request while a function's instance serves it.
type invocation struct {
	runtime          *Runtime
	rev              *revision
	instance         *sandbox.Instance
	exchange         *abi.Exchange
	wasiPreview1     *wasip1.System
	outbound         *outbound.Call
	dial             tcp.Dialer
	sockets          *tcp.Set         // nil until the guest opens a socket
	cgiCall          *cgi.Call        // set for CGI commands
	component        *wasihttp.Call   // set for components
	shared           *sharedProgram   // set for programs with isolation = "shared"
	resident         *resident        // set if the instance takes its requests from the mailbox
	mailbox          *mailbox.Mailbox // nil until it is needed; see openMailbox
	writer           http.ResponseWriter
	abortRequest     context.CancelCauseFunc // set by Invoke
	flushResponse    func()                  // flushes the response written so far
	ctx              context.Context         // the guest's context, for host functions that do not receive one
	started          time.Time
	earlierFuel      uint64        // fuel of a resident instance before its limit was last renewed
	initDuration     time.Duration // time until the guest received the request
	bytesIn          atomic.Int64  // request body bytes; the next handler may read from another goroutine
	droppedLogBytes  atomic.Int64
	httpWasmFeatures uint32          // http-wasm features enabled during startup
	preparingImage   bool            // the guest is being initialized for a memory image, without a request
	holdsCPU         bool            // the request holds a slot in the CPU limiter
	guestResponded   bool            // the guest has returned with a response
	instanceReusable bool            // the request finished without a guest error, so the instance is reusable
	abandoned        bool            // the guest ran on after its client had left
	sawDisconnect    bool            // a sleep has ended because the client left
	finalUsage       *Usage          // final usage, set when the instance is released
	scope            scope.Scope     // what services keep and compute for the guest
	background       *backgroundWork // nil if the guest must stop when its client disconnects
	cpuLimit         cpuLimit
	timeline         *timeline.Timeline // set by run

	startup           startupResources // what the instance's startup has left
	cycleWatch        cycleWatch
	startsOneInstance bool // with preparingImage: no image is taken; see runOwnStartup

	offline           *offlineServices    // set for the optional steps of a compiled guest's startup
	runtimeClockReads int                 // the last result of runtimeClockReadsExport
	replaceSleep      func(time.Duration) // set by findTimer
}

// newInvocation connects an instance to a request, its response, the log and the network. It runs no guest code.
func newInvocation(r *Runtime, rev *revision, i *sandbox.Instance, w http.ResponseWriter, req *http.Request) *invocation {
	q := &invocation{
		runtime:          r,
		rev:              rev,
		dial:             rev.dial,
		instance:         i,
		writer:           w,
		httpWasmFeatures: rev.httpWasmFeatures,
		started:          time.Now(),
		startup:          rev.startup,
	}

	// The guest works on a copy, because Invoke must not modify req.
	in := *req
	if in.Body != nil && in.Body != http.NoBody {
		// inputBody reports reads as inputs (see below). Its last field exempts the end of a body that is known to be empty,
		// which tells the guest nothing new.
		in.Body = countingBody{inputBody{in.Body, q, in.ContentLength == 0}, &q.bytesIn}
	}

	// Linger is for background work, and Outlive for a guest that wants to see its client disconnect. Take reserves part of
	// the node's memory budget for buffers that the host holds for this request.
	q.exchange = &abi.Exchange{
		Request: &in,
		Answer:  abi.NewAnswer(w, req.Method, r.limits),
		Log:     abi.NewLog(rev.logger, rev.logRate, &q.droppedLogBytes),
		Limits:  r.limits,
		Await:   q.awaitIO,
		Linger:  q.continueInBackground,
		Outlive: q.surviveDisconnect,
		Charge:  q.chargeFuel,
		Take:    i.Take,
	}

	if rev.isStandaloneComponent() {
		q.exchange.FailResponse = q.failInBackground
	}

	// Storage has to know of the guest's inputs and outputs. An input may reveal another request's write, which ends
	// the proof that the primary is current. An output waits until what storage has told the guest is certain.
	q.exchange.Answer.Take, q.exchange.AfterInput = i.Take, q.scope.NoteInput
	q.exchange.BeforeOutput, q.exchange.Answer.BeforeSend = q.beforeOutput, q.awaitOutput

	if rev.program != nil {
		q.exchange.Log.Translate = rev.program.Places // applies the source map
	}
	q.exchange.Log.Secrets = rev.spec.Secrets
	q.exchange.Log.Tag(req.Header.Get(abi.RequestID), rev.onLogLine)
	if rev.command != nil {
		q.exchange.Log.Redirect = q.writeCommandOutput
	}

	q.outbound = outbound.NewCall(q.exchange, rev.outboundTransport)

	// The guest polls its outbound requests and its sockets together, so both wake it through the same channel.
	q.outbound.Wake = func() func() { return q.requestSockets().NotifyGuest }

	// sleep calls this, so that the client gets what the guest has written before a pause.
	q.flushResponse = func() {
		// Waits means that there is body data to flush. Must aborts the guest after an error.
		if a := q.exchange.Answer; a.Waits() {
			q.exchange.Must(a.Flush())
		}
	}

	q.initWASIPreview1()
	return q
}

// initWASIPreview1 connects the guest's system calls to the invocation, whose exchange must be set.
func (q *invocation) initWASIPreview1() {
	rev, i := q.rev, q.instance
	c := wasip1.Config{
		Args:     rev.args,
		Env:      rev.environ,
		Files:    rev.files,
		Stdout:   q.exchange.Log.Stream(slog.LevelInfo),
		Stderr:   q.exchange.Log.Stream(slog.LevelWarn),
		Sleep:    q.sleep,
		Check:    q.abortIfCanceled,
		Charge:   q.chargeFuel,
		Connect:  q.connect,
		Requests: (*requestPoller)(q),
		Temp:     i.TakeBeside,
		Random:   q.exchange.Draws.Random,
		Clock:    q.exchange.Draws.Time,
	}
	if rev.survivesDisconnect {
		c.ClientGone = func() <-chan struct{} { return q.exchange.Answer.Client.Gone() }
	}
	q.pauseClock(&c)
	if rev.hooks.configureWASI != nil && rev.command == nil {
		rev.hooks.configureWASI(q, &c)
	}
	q.wasiPreview1 = wasip1.New(c)
}

// countingBody counts the bytes read from a body.
type countingBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (c countingBody) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	c.bytes.Add(int64(n))
	return n, err
}

// bindContext returns the context for the guest's calls.
func (q *invocation) bindContext(ctx context.Context) context.Context {
	if q.rev.outboundTransport != nil {
		q.scope.Gated = q.rev.command == nil && !q.preparingImage
		if q.scope.Gated && q.scope.Leases == nil {
			q.scope.Leases = q.instance.Leases()
		}
		ctx = scope.With(ctx, &q.scope)
		q.scope.Settle(int64(min(q.rev.fuelLimit, 1<<62)), 0)
	}
	q.ctx = q.wasiPreview1.Context(ctx)
	return q.ctx
}

// run serves the request, initializing the instance first if it is new.
func (q *invocation) run(ctx context.Context, next http.Handler) error {
	q.exchange.Log.Trace = tracing.From(ctx).TraceID()
	q.timeline = timeline.From(ctx)
	defer q.timeline.Enter(timeline.Start) // resetting the instance is the rest of the work
	if q.needsOwnStartup() {
		if err := q.runOwnStartup(ctx); err != nil {
			return err
		}
	}

	ctx = q.bindContext(q.instance.Begin(ctx, q.rev.fuelLimit))
	q.limitCPU() // for a patient function, the timeout limits CPU time instead of duration
	defer q.cpuLimit.end()

	i := q.instance
	if i.Used() && i.Shared() { // Its memory has what other requests have learned since this one arrived.
		q.scope.NoteInput()
	}

	// Start only instantiates a new instance. The guest's startup code runs in hooks.start, unless module.Started says that
	// the memory image was taken after it.
	if err := i.Start(ctx); err != nil {
		return q.classifyError(ctx, err, "during startup")
	}

	// Without new seeds, all requests that start from the image would get the same random numbers.
	startsFromImage := q.rev.module.Started() && !(i.Used() && i.Shared())
	if startsFromImage {
		q.rev.randStates.reseed(q.memory())
	}
	if !i.Used() && !q.rev.module.Started() {
		if err := q.rev.hooks.start(ctx, q); err != nil {
			return q.classifyError(ctx, err, "during startup")
		}
	}
	if q.resident != nil && q.rev.runsJavaScript {
		guestHeap(q.memory()).lowerThresholds(i.MemoryRoom(), true)
	}
	q.initDuration = time.Since(q.started)

	q.timeline.Enter(timeline.Compute)
	err := q.rev.hooks.serve(ctx, q, q.asInput(next))

	// A request is preempted when another function needs its memory.
	if ctx.Err() != nil && context.Cause(ctx) == errPreempted { // Its canceled calls must not pass for a complete response.
		return errPreempted
	}
	if err == nil {
		q.settleHostWork() // what services have computed for the guest counts as its fuel
		err = i.CheckFuel()
	}
	if err != nil {
		return q.classifyError(ctx, err, "")
	}

	q.guestResponded = true
	q.timeline.Enter(timeline.Waiting)
	q.releaseCPU()
	i.Yield() // Finish waits for the receiver, which may be another guest that needs the CPU time slice
	err = q.exchange.Answer.Finish()

	var guest *GuestError
	q.instanceReusable = !errors.As(err, &guest) // a client disconnect does not prevent reuse
	if i.Shared() && q.awaitOutput() != nil {    // A later request would find the lost data in its memory.
		q.instanceReusable = false
	}
	if err != nil {
		// classifyError would take an unrecorded error, such as a client disconnect, for a crash of the guest.
		q.exchange.Note(err)
		return q.classifyError(ctx, err, "")
	}
	return nil
}

// awaitIO releases the guest's CPU slot while f blocks on I/O.
func (q *invocation) awaitIO(f func()) {
	q.settleHostWork()
	defer q.settleHostWork()
	if q.holdsCPU {
		q.runtime.cpuLimiter.awaitIO(q.rev.function, func() { q.awaitWithoutThread(f) })
		return
	}
	q.awaitWithoutThread(f)
}

// memory returns the guest's memory.
func (q *invocation) memory() []byte {
	m := q.instance.Memory()
	b, _ := m.Read(0, m.Size())
	return b
}

// chargeFuel deducts fuel for bytes that a host function processed.
func (q *invocation) chargeFuel(bytes int) { q.instance.Charge(q.ctx, bytes) }

// releaseCPU releases the request's slot in the CPU limiter.
func (q *invocation) releaseCPU() {
	if q.holdsCPU {
		q.holdsCPU = false
		q.runtime.cpuLimiter.release(q.rev.function, time.Since(q.started)-q.instance.Waited(), q.instance.Delayed())
	}
}

// startKind returns the value of Usage.Start.
func (q *invocation) startKind() string {
	switch {
	case q.instance.Used() && q.instance.Shared():
		return StartShared
	case q.instance.Used():
		return StartReset
	case q.rev.module.Started() && !q.needsOwnStartup():
		return StartImage
	}
	return StartFresh
}

// usage returns the request's resource usage so far.
func (q *invocation) usage() Usage {
	if q.finalUsage != nil {
		return *q.finalUsage
	}
	wall := time.Since(q.started)
	return Usage{
		Start:       q.startKind(),
		Wall:        wall,
		Init:        q.initDuration,
		Guest:       wall - q.instance.Waited() + q.scope.Computed(),
		Fuel:        q.instance.Fuel(),
		MemoryPages: int(q.instance.MemorySize() / pageBytes),
		Sent:        q.exchange.Answer.Sent(),
		BytesIn:     q.bytesIn.Load(),
		BytesOut:    q.exchange.Answer.Bytes(),
		Final:       q.guestResponded,
		Exception:   q.exchange.Exception(),
	}
}

// close releases all resources of the request except its instance.
func (q *invocation) close() {
	q.instance.Yield()
	q.closeMailbox()
	q.outbound.Close()
	q.closeComponent()
	q.scope.Close()
	q.exchange.Log.Close()
	q.wasiPreview1.Close()
	if q.sockets != nil {
		q.sockets.Close()
	}
}

// finishAndRelease records the final usage and releases the instance.
func (q *invocation) finishAndRelease() Usage {
	q.releaseCPU()
	q.close()
	q.settleHostWork()
	u := q.usage()
	if q.abandoned {
		u.Exception = "" // a broken pipe is not the function's error
	}
	q.finalUsage = &u
	q.instance.End(q.instanceReusable)
	return u
}

// endlessSleep is the length from which a sleep needs no timer. A server begins such a sleep after each request.
const endlessSleep = 200 * 365 * 24 * time.Hour

// sleep blocks until d has elapsed, wake fires or the request is canceled. It flushes the response first, so that
// streamed events reach the client promptly.
func (q *invocation) sleep(d time.Duration, wake <-chan struct{}) {
	if q.replaceSleep != nil {
		q.replaceSleep(d)
		return
	}

	x := q.exchange
	x.Await(func() {
		q.flushResponse()
		var due <-chan time.Time
		if d < endlessSleep {
			t := time.NewTimer(d)
			defer t.Stop()
			due = t.C
		}
		var gone <-chan struct{}
		if wake != nil && !q.sawDisconnect {
			gone = x.Answer.Client.Gone()
		}
		select {
		case <-gone:
			q.sawDisconnect = true
		case <-due:
			q.timeline.Slept()
			q.scope.NoteInput()
		case <-wake:
		case <-q.ctx.Done():
			q.timeline.Slept()
			x.Fail(context.Cause(q.ctx))
		}
	})
}

// connectFuelInBytes is the fuel cost of opening a connection, expressed as bytes transferred.
const connectFuelInBytes = 16 << 10

// connect opens a connection for the guest.
func (q *invocation) connect(address string) *tcp.Socket {
	q.chargeFuel(connectFuelInBytes)
	q.beforeOutput()
	if q.shared != nil && q.rev.dial != nil {
		return q.shared.sockets.Open(q.shared.pool.Context(context.WithoutCancel(q.ctx)), address) // A pool may connect for a later request.
	}
	switch q.requestSockets(); {
	case q.offline != nil:
		return q.sockets.Failed(q.offline.refuse())
	case q.exchange.Phase == abi.Starting:
		return q.sockets.Failed(errors.New("a function cannot connect while it starts, because its startup state is copied for each request: connect in the request handler"))
	case q.rev.dial == nil:
		return q.sockets.Failed(outboundNotAllowedError(address))
	}
	return q.sockets.Open(q.ctx, address)
}

// requestSockets returns the sockets that end with the request.
func (q *invocation) requestSockets() *tcp.Set {
	if q.sockets == nil {
		q.sockets = tcp.NewSet(q.dial, q.instance.Take)
		q.sockets.BeforeWrite, q.sockets.AfterInput = q.beforeWrite, q.scope.NoteInput
		q.sockets.Extra = q.resident.extraConnections()
		q.sockets.OnOpen = q.resident.watchHandles("TCP connections", leakedAfter)
	}
	return q.sockets
}

// requestPoller lets a guest wait for its outbound requests and its sockets at once.
type requestPoller invocation

func (p *requestPoller) Poll(fd uint32, write bool) (ready, exists bool) {
	if fd == mailboxFD && p.resident != nil {
		return p.mailbox.Ready(), true
	}
	return p.outbound.Poll(fd, write)
}
func (p *requestPoller) Wake() <-chan struct{} { return (*invocation)(p).requestSockets().Wake() }

// outboundNotAllowedError refuses a connection to an address for a function without any outbound entries.
type outboundNotAllowedError string

func (address outboundNotAllowedError) Error() string {
	o, err := origin.FromTCPAddress(string(address))
	if err != nil {
		return "outbound is not allowed: " + err.Error()
	}
	return "outbound is not allowed: " + origin.DenialAdvice(o, perigee.Environment{})
}

// Denied distinguishes the error from network failures.
func (outboundNotAllowedError) Denied() bool { return true }

// abortIfCanceled aborts the guest if its request was canceled or has timed out.
func (q *invocation) abortIfCanceled() {
	if q.ctx.Err() != nil {
		q.exchange.Fail(context.Cause(q.ctx))
	}
}

// classifyError builds the error that Invoke returns from wazero's error, err, and any error recorded in the exchange.
// If the guest is at fault, it logs where the guest was.
func (q *invocation) classifyError(ctx context.Context, err error, when string) error {
	cause := q.findCause(ctx, err, when)
	if _, failed := errors.AsType[*GuestError](cause); failed && cause != errPreempted {
		q.logStackTrace(err)
	}
	return cause
}

func (q *invocation) findCause(ctx context.Context, err error, when string) error {
	if cause := context.Cause(ctx); cause == errPreempted {
		return cause
	}

	recorded := q.exchange.Err()
	if _, ok := errors.AsType[*GuestError](recorded); ok {
		return recorded
	}
	if cause := context.Cause(ctx); cause != nil && (recorded != nil || errors.Is(err, cause)) {
		if isDeadline(cause) {
			return q.deadlineError()
		}
		return cause
	}
	if recorded != nil && recorded != sandbox.ErrMemory {
		return recorded
	}

	return q.explainCrash(err, when)
}

// explainCrash returns the *GuestError for a guest that stopped with err. If the guest was denied memory before it
// trapped or exited, the denial is given as the cause.
func (q *invocation) explainCrash(err error, when string) error {
	q.exchange.Log.Close() // flush the last line, which may explain the crash
	guest := &GuestError{Kind: GuestTrap}
	denied := q.instance.Denied()

	var abiErr *GuestError // reported by the ABI
	var exit *sys.ExitError
	switch {
	case errors.As(err, &abiErr):
		// The JavaScript engine abandons a handler without an exception if a Blob does not fit.
		stopped := abiErr.Kind == GuestTrap || gaveUp(abiErr)
		if !stopped || denied == "" {
			return abiErr
		}
		guest.Detail = abiErr.Detail
	case errors.Is(err, sandbox.ErrFuel):
		return &GuestError{Kind: GuestFuel, Detail: fmt.Sprintf("exceeded limits.fuel = %d", q.rev.fuelLimit)}
	case errors.Is(err, sandbox.ErrTooDeep):
		return &GuestError{Kind: GuestTrap, Limit: LimitDepth, Detail: "stack overflow: " + sandbox.ErrTooDeep.Error()}
	case errors.Is(err, sandbox.ErrStack):
		// ErrStack and ErrMemory refer to the node's memory budget or the function's share of it, not to limits.memory.
		return &GuestError{Kind: GuestMemory, Limit: LimitNodeMemory, Detail: sandbox.ErrStack.Error()}
	case errors.Is(err, sandbox.ErrMemory):
		return &GuestError{Kind: GuestMemory, Limit: LimitNodeMemory, Detail: "cannot continue: " + sandbox.ErrMemory.Error()}
	case errors.As(err, &exit) && exit.ExitCode() == 0:
		guest.Kind, guest.Detail = GuestNoResponse, "exited with code 0 before responding"
	case errors.As(err, &exit):
		guest.Detail = fmt.Sprintf("exited with code %d", exit.ExitCode())
	default:
		guest.Detail, _, _ = strings.Cut(err.Error(), "\n")
		guest.Detail = strings.TrimSuffix(guest.Detail, " (recovered by wazero)")
	}

	if denied != "" {
		guest.Kind, guest.Detail = GuestMemory, denied+"; then: "+guest.Detail
	}
	if q.lackedNodeMemory() {
		guest.Limit = LimitNodeMemory
	}
	for _, more := range []string{when, crashDetail(q.exchange.Log)} {
		if more != "" {
			guest.Detail += " " + more
		}
	}
	return guest
}

// gaveUp reports whether a guest has ended by itself, but without a valid response.
func gaveUp(e *GuestError) bool {
	return e.Kind == GuestNoResponse || e.Kind == GuestBadResponse || e.Kind == GuestReturnedError
}

func (q *invocation) deadlineError() error {
	elapsed := time.Since(q.started)
	err := &GuestError{Kind: GuestDeadline, Detail: fmt.Sprintf("still running after %v", elapsed.Round(time.Millisecond))}
	if delayed := q.instance.Delayed(); delayed > elapsed/2 {
		err.Detail += fmt.Sprintf(", of which it waited %v for a CPU", delayed.Round(time.Millisecond))
	}
	return err
}

// crashDetail returns the crash message from the guest's log in parentheses, or "".
func crashDetail(l *abi.Log) string {
	if s := l.Crash(); s != "" {
		return "(" + s[:min(len(s), 200)] + ")"
	}
	return ""
}
