package runtime

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/runtime/abi"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// maxQueuedShare is the part of its time after which a request that a single instance has not taken is rejected as overload.
// The rejection has to reach the gateway before the deadline, at which that would respond with 504.
const maxQueuedShare = 0.75

// residentBinding returns the binding of a request that a resident instance has to serve, and otherwise nil.
func (rev *revision) residentBinding(ctx context.Context, req *http.Request) *mailbox.Binding {
	if !rev.single && !(rev.takesEvents && mailbox.IsUpgrade(req)) {
		return nil
	}
	b := mailbox.BindingOf(ctx)
	if b == nil && rev.single { // A health check gets an instance of its own, because it runs on every replica.
		return &mailbox.Binding{Lease: func() (mailbox.Lease, error) {
			return mailbox.Lease{
				Context: context.WithoutCancel(ctx),
				Record:  func(mailbox.Usage) error { return nil },
				Release: func() {},
			}, nil
		}}
	}
	return b
}

// residentRequest writes the response of a resident instance to its client. The instance's fuel and memory are recorded
// through its lease, so they are not part of the request's usage.
type residentRequest struct {
	resident *resident
	posted   *mailbox.Request
	binding  *mailbox.Binding
	writer   *upgradeWriter
	answer   *abi.Answer
	bytesIn  atomic.Int64
	metered  Metered // nil once it has been told about the request
	started  time.Time
	result   Usage // the fields that do not change with time
}

// invokeResident is Invoke for a request that a resident instance serves. If the guest accepts a WebSocket, it returns
// after the status 101, and leaves the socket in the binding.
func (r *Runtime) invokeResident(ctx context.Context, rev *revision, b *mailbox.Binding, w http.ResponseWriter, req *http.Request) (usage Usage, err error) {
	defer r.releaseRevision(rev)

	// A key names an instance that requests share. Without one, the request gets an instance of its own.
	if a, ok := w.(Accepter); ok && b.Key != "" { // No other node can serve it, and Accept must not block in post.
		a.Accept()
	}
	if cause := context.Cause(ctx); cause != nil && !isDeadline(cause) {
		return usage, fmt.Errorf("invoke %s: %w", rev.function, cause)
	}
	if rev.needsOwnTimeout(ctx) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, rev.timeout, errDeadline)
		defer cancel()
	}

	q := &residentRequest{
		binding: b,
		writer:  &upgradeWriter{ResponseWriter: w},
		started: time.Now(),
		result:  Usage{Start: StartShared},
	}
	q.answer = abi.NewAnswer(q.writer, req.Method, r.limits)
	in := *req.WithContext(timeline.With(req.Context(), timeline.From(ctx)))
	if in.Body != nil && in.Body != http.NoBody {
		in.Body = countingBody{in.Body, &q.bytesIn}
	}
	if v := req.Header.Get("Sec-Websocket-Version"); mailbox.IsUpgrade(req) && v != "" && v != "13" { // RFC 6455, section 4.4
		return q.rejectVersion(w)
	}

	var started bool
	if q.resident, q.posted, started, err = r.post(ctx, rev, b, w, &in); err != nil {
		return usage, err
	}
	if started {
		q.result.Start = StartImage
	}
	if isTrigger(req) {
		q.resident.triggers.Add(1)
		defer q.resident.triggers.Add(-1)
	}
	q.metered, _ = w.(Metered) // such a writer reads the usage while the request runs

	// A request that waits too long behind others is withdrawn before its deadline: see maxQueuedShare.
	deadline, hasDeadline := ctx.Deadline()
	if !hasDeadline && rev.timeout > 0 { // Spec.Patient does not extend the time in the queue
		deadline, hasDeadline = q.started.Add(rev.timeout), true
	}
	queued := hasDeadline && !started // the request that has started the instance waits for no other
	if queued {
		posted := q.posted
		defer time.AfterFunc(time.Duration(maxQueuedShare*float64(time.Until(deadline))), func() { posted.Withdraw() }).Stop()
	}

	r.config.Metrics.inFlight.Inc()
	stopInterrupting := interruptIOOnCancel(ctx, w, q.answer)
	defer func() {
		isComplete := err == nil
		stopInterrupting(isComplete)

		// The guest outlives the request, so a read of the body that is still in progress has to be interrupted.
		q.posted.End(func() {
			if http.NewResponseController(w).SetReadDeadline(time.Unix(1, 0)) != nil {
				_ = in.Body.Close()
			}
		})
		usage = q.usage()
		q.resident, q.posted = nil, nil // the writer keeps q for as long as a socket is open
		r.config.Metrics.inFlight.Dec()
		r.config.Metrics.invokeSeconds.Observe(usage.Wall.Seconds())
		r.config.Metrics.invocations.WithLabelValues(outcomeLabel(usage, err)).Inc()
	}()

	if err = q.copyResponse(ctx, isTrigger(req)); err == nil {
		return usage, nil
	}

	return usage, fmt.Errorf("invoke %s: %w", rev.function, r.settleResidentFailure(ctx, q, err, queued))
}

// settleResidentFailure returns the error to report for a request that failed with err. A queued request that timed out
// before the instance took it counts as overload, and is not metered.
func (r *Runtime) settleResidentFailure(ctx context.Context, q *residentRequest, err error, queued bool) error {
	waited := time.Since(q.started).Round(time.Millisecond)
	if isDeadline(context.Cause(ctx)) {
		err = &GuestError{Kind: GuestDeadline, Detail: fmt.Sprintf("still running after %v", waited)}
	}

	guest, _ := errors.AsType[*GuestError](err) // the instance may also have been ended for an earlier event's timeout
	timedOut := errors.Is(err, mailbox.ErrWithdrawn) || (guest != nil && guest.Kind == GuestDeadline)
	if queued && timedOut && q.posted.Withdraw() {
		r.config.Metrics.overloadRejections.WithLabelValues(LimitNodeProcessor).Inc()
		return &Overload{Limit: LimitNodeProcessor, Detail: fmt.Sprintf("the single instance was busy for %v", waited)}
	}

	q.meter()
	return err
}

// meter makes the request count as usage, which a rejected one does not.
func (q *residentRequest) meter() {
	if q.metered != nil {
		q.metered.Meter(q.usage)
		q.metered = nil
	}
}

func (q *residentRequest) rejectVersion(w http.ResponseWriter) (Usage, error) {
	if m, ok := w.(Metered); ok {
		m.Meter(q.usage)
	}
	err := q.setHead(http.StatusUpgradeRequired, [][2]string{{"Sec-WebSocket-Version", "13"}})
	q.result.Final = true
	if err == nil {
		err = q.answer.Finish()
	}
	return q.usage(), err
}

func (q *residentRequest) usage() Usage {
	u := q.result
	u.Wall, u.Sent, u.BytesIn, u.BytesOut = time.Since(q.started), q.answer.Sent(), q.bytesIn.Load(), q.answer.Bytes()
	return u
}

func (q *residentRequest) copyResponse(ctx context.Context, isTrigger bool) error {
	shortages := q.resident.shortages.Load()
	var stop <-chan struct{}
	for {
		out, err := q.posted.Next(ctx, stop)
		if err != nil {
			return err
		}
		q.meter()
		if out.Failure != "" {
			return &GuestError{Kind: GuestTrap, Detail: "the response failed: " + out.Failure}
		}
		if isTrigger && out.Status >= http.StatusInternalServerError && q.resident.shortages.Load() != shortages {
			return errPreempted
		}
		q.result.Final = out.Last
		if out.Socket != nil {
			return q.switchProtocols(out)
		}
		if out.Status != 0 {
			if err := q.setHead(out.Status, out.Header); err != nil {
				return err
			}
			q.result.Exception = out.Exception

			// A single instance must make way for the next, to which the client of an event stream reconnects.
			if !q.resident.isServer() && strings.HasPrefix(q.answer.Header().Map().Get("Content-Type"), "text/event-stream") {
				stop = q.resident.mailbox.Stopping()
			}
		}
		if err := q.answer.Write(out.Body); err != nil {
			return err
		}
		if err := addFields(q.answer.Trailer(), out.Trailer); err != nil {
			return err
		}
		if out.Last {
			return q.answer.Finish()
		}
		if err := q.answer.Flush(); err != nil {
			return err
		}
	}
}

func (q *residentRequest) setHead(status int, header [][2]string) error {
	if err := addFields(q.answer.Header(), header); err != nil {
		return err
	}
	return q.answer.SetStatus(status)
}

func addFields(to *abi.Fields, fields [][2]string) error {
	for _, field := range fields {
		if !abi.Token(field[0]) || strings.ContainsAny(field[1], "\r\x00") {
			return &GuestError{Kind: GuestBadResponse, Detail: fmt.Sprintf("invalid header %.40q", field[0])}
		}
		if err := to.Add(field[0], field[1]); err != nil {
			return err
		}
	}
	return nil
}

// switchProtocols completes the handshake of an accepted socket.
func (q *residentRequest) switchProtocols(out mailbox.Output) error {
	q.binding.Socket = out.Socket
	if err := q.setHead(http.StatusOK, out.Header); err != nil {
		return err
	}
	for _, name := range []string{"Sec-Websocket-Extensions", "Perigee-Replay"} { // Neither can apply to an accepted socket.
		delete(q.answer.Header().Map(), name)
	}
	q.writer.switching = true
	return q.answer.Flush()
}

// upgradeWriter sends the status 101, which abi.Answer does not accept from a guest.
type upgradeWriter struct {
	http.ResponseWriter
	switching bool
}

// Unwrap is for http.ResponseController.
func (w *upgradeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *upgradeWriter) WriteHeader(status int) {
	if w.switching {
		status = http.StatusSwitchingProtocols
	}
	w.ResponseWriter.WriteHeader(status)
}
