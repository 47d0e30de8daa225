package process

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/runtime"
)

const (
	// noticeDelay lets one urgent notice cover several requests, and lets the process see a closed connection first.
	noticeDelay = 20 * time.Millisecond

	// idleNoticeInterval applies to a process without requests, which a timer or a socket could still send into a loop.
	idleNoticeInterval = MeterInterval

	maxReportBytes = 1 << 20

	// A process is replaced once maxHanging of its requests hang. If a route always hangs, a replacement does not help, so the
	// time before the next one doubles.
	maxHanging        = 3
	minReplaceBackoff = 30 * time.Second
	maxReplaceBackoff = 30 * time.Minute
)

var (
	errHanging = &runtime.GuestError{Kind: runtime.GuestDeadline, Detail: "the V8 process was replaced, because its requests hang without any pending I/O or timer: look for a lock that is never released, or a promise that never settles"}
	errAborted = errors.New("the V8 process was replaced, because the program has aborted all of its requests: look for a call of exit or abort from node:process")
	errRunaway = &runtime.GuestError{Kind: runtime.GuestDeadline, Detail: "the V8 process was replaced, because a request's code went on after its time limit: raise limits.timeout, or use a queue"}
)

// notice tells a process about its requests, by their tokens, so that it can clean up after them (workerd/host/notices.js).
// Both sides belong to the node, so the format may change.
type notice struct {
	Calling  []string         `json:"calling,omitempty"`  // a call is in progress
	Left     []string         `json:"left,omitempty"`     // the client has left, and the handler may finish
	TimedOut []string         `json:"timedOut,omitempty"` // only the work of waitUntil may finish
	Ended    map[string]int64 `json:"ended,omitempty"`    // the milliseconds that remain of the time limit
	Collect  bool             `json:"collect,omitempty"`  // the process is to collect its garbage
}

// report is the answer to a notice.
type report struct {
	Finished []string `json:"finished"` // those of Left and TimedOut that have no more work
	Hanging  int      `json:"hanging"`
	Runaway  bool     `json:"runaway"` // code goes on after its time limit
	RanLate  bool     `json:"ranLate"` // code has run after the end of its request
	MayRun   bool     `json:"mayRun"`  // timers, calls or sockets remain
	UsesTmp  bool     `json:"usesTmp"` // requests leave files, which occupy memory until their notice

	LostContext bool `json:"lostContext"` // workerd has destroyed the context that the requests share
}

// notifier sends the notices of one process. They are also the probes of its v8Watch.
type notifier struct {
	owner   *attribution
	urgent  chan struct{} // has room for one element
	waiting atomic.Bool   // the process has yet to answer a notice
	usesTmp atomic.Bool   // see report.UsesTmp
}

// run returns when ctx is done.
func (n *notifier) run(ctx context.Context) {
	in := n.owner.instance
	ticker := time.NewTicker(v8CheckInterval)
	defer ticker.Stop()

	var latest report
	var sentAt time.Time
	for {
		select {
		case <-ticker.C:
		case <-n.urgent:
			backoff.Sleep(ctx, noticeDelay)
		case <-ctx.Done():
			return
		}

		next, wasUsed := n.owner.nextNotice(), in.wasUsedSince(sentAt)
		next.Collect = in.wantsCollection()
		hasNews := len(next.Ended)+len(next.Left)+len(next.TimedOut) > 0 || next.Collect
		mayBeRunning := latest.RanLate || (latest.MayRun && time.Since(sentAt) >= idleNoticeInterval)
		if !hasNews && !wasUsed && !mayBeRunning {
			continue
		}

		sentAt = time.Now()
		answer, err := n.send(ctx, next)
		if err != nil && len(next.Ended) > maxInFlight {
			in.pool.fail(in, err)
		}
		if err != nil { // the next notice repeats this one
			continue
		}
		if next.Collect {
			in.noteCollection()
		}
		n.usesTmp.Store(answer.UsesTmp)
		n.owner.applyReport(next, answer)

		switch {
		case wasUsed || !answer.RanLate:
		case latest.RanLate:
			in.addBusyTime(v8CheckInterval)
		default: // a single timer costs only its CPU time, which withoutIdleTime would otherwise drop
			in.addBusyTime(time.Millisecond)
		}
		latest = answer
	}
}

// hurry sends the next notice without waiting for its turn.
func (n *notifier) hurry() {
	select {
	case n.urgent <- struct{}{}:
	default:
	}
}

func (n *notifier) send(ctx context.Context, next notice) (answer report, _ error) {
	body, _ := json.Marshal(next) // these types always encode
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+serverHost, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	r.Header.Set(callHeader, "notice")

	server := n.owner.instance.server
	n.waiting.Store(true)
	defer n.waiting.Store(false)
	defer server.watchdog.signs.Add(1) // any reaction counts

	resp, err := server.http1.RoundTrip(r)
	if err != nil {
		return answer, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxReportBytes)).Decode(&answer); err != nil {
		return answer, fmt.Errorf("read the report of the V8 process: %w", err)
	}
	return answer, nil
}

func (a *attribution) nextNotice() notice {
	a.mu.Lock()
	defer a.mu.Unlock()

	next := notice{Ended: maps.Clone(a.ended)}
	for token, q := range a.runs {
		if q.calls.Load() > 0 {
			next.Calling = append(next.Calling, token)
		}

		isFresh := time.Until(q.workEndsAt) > a.workTimeout()-noticeDelay // the listeners of request.signal may yet begin work
		switch {
		case !q.abandoned || isFresh:
		case q.timedOut:
			next.TimedOut = append(next.TimedOut, token)
		default:
			next.Left = append(next.Left, token)
		}
	}
	return next
}

func (a *attribution) applyReport(sent notice, answer report) {
	a.mu.Lock()
	for token, remaining := range sent.Ended {
		if a.ended[token] == remaining { // late background work ends a run a second time
			delete(a.ended, token)
		}
	}
	for _, token := range answer.Finished {
		if q := a.runs[token]; q != nil && q.abandoned {
			q.abandoned = false
			q.updateLocked()
			a.notifier.hurry()
		}
	}
	a.mu.Unlock()

	switch {
	case answer.LostContext:
		a.instance.pool.fail(a.instance, errAborted)
	case answer.Hanging >= maxHanging:
		a.instance.replaceWithBackoff(errHanging)
	case answer.Runaway:
		a.instance.replaceWithBackoff(errRunaway)
	}
}

// replacements spaces out the replacements of a pool's processes that may not help.
type replacements struct {
	latest time.Time
	pause  time.Duration
}

// allow reports whether a process may be replaced now, and if so records that.
func (r *replacements) allow(now time.Time) bool {
	elapsed := now.Sub(r.latest)
	if elapsed < r.pause {
		return false
	}
	if elapsed > 2*maxReplaceBackoff {
		r.pause = 0
	}

	r.latest, r.pause = now, min(max(2*r.pause, minReplaceBackoff), maxReplaceBackoff)
	return true
}

func (in *instance) replaceWithBackoff(cause error) {
	p := in.pool
	p.executor.mu.Lock()
	isDue := in.state != retired && p.replacements.allow(time.Now())
	p.executor.mu.Unlock()

	if isDue {
		p.fail(in, cause)
	}
}
