package worker

import (
	"errors"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/reqctx/timeline"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

// requestUsage records one request in the usage table exactly once. Resources used after that point are added as
// increments.
type requestUsage struct {
	mu             sync.Mutex // guards the fields that charge updates; a guest may outlive its response
	table          *usage.Table
	key            usage.Key
	coldStart      bool
	requestCounted bool
	failed         bool          // the request was counted as an error
	recordedUsage  runtime.Usage // usage recorded so far

	spending *billing.Spending // nil = the function has no budget
}

// add adds counts to the usage table and the budget.
func (b *requestUsage) add(c *usage.Counts, now time.Time) {
	b.table.Add(b.key, c, now)
	b.spending.Add(c)
}

// recordUsage counts the request on the first call and adds the usage since the previous call.
func (b *requestUsage) recordUsage(u runtime.Usage, outcome usage.Counts) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.requestCounted && u.Wall < b.recordedUsage.Wall {
		return // a later reading has already been recorded
	}
	c := outcome
	failed := c.Errors > 0 || u.Exception != ""
	c.Errors = 0
	if failed && !b.failed {
		b.failed, c.Errors = true, 1
	}
	c.Fuel = u.Fuel - b.recordedUsage.Fuel
	c.Wall = uint64(u.Wall - b.recordedUsage.Wall)
	c.Guest = uint64(u.Guest - b.recordedUsage.Guest)
	c.PageMicros = memoryPageMicroseconds(u) - memoryPageMicroseconds(b.recordedUsage)
	c.PeakPages = uint64(u.MemoryPages)
	c.BytesIn = uint64(u.BytesIn - b.recordedUsage.BytesIn)
	c.BytesOut = uint64(u.BytesOut - b.recordedUsage.BytesOut)
	if !b.requestCounted {
		b.requestCounted = true
		c.Requests = 1
		switch u.Start {
		case runtime.StartFresh:
			c.Fresh = 1
		case runtime.StartImage:
			c.Image = 1
		case runtime.StartReset:
			c.Reset = 1
		}
		if b.coldStart {
			c.Cold = 1
		}
	}
	b.recordedUsage = u
	b.add(&c, time.Now())
}

// ownUsageKey returns the key for usage that has no client, such as that of a command or a shared instance. The node's
// region counts as the caller.
func ownUsageKey(rev *perigee.Revision, region perigee.Region) usage.Key {
	m := &rev.Manifest
	return usage.Key{Function: m.Name, Revision: rev.ID, Region: region, Caller: string(region), Account: m.Account}
}

func memoryPageMicroseconds(u runtime.Usage) uint64 {
	return uint64(u.MemoryPages) * uint64(u.Wall/time.Microsecond)
}

// meteredWriter is the ResponseWriter that meters a guest's response. It records the request before writing the last
// byte, so a client that has the whole response also sees it in the usage. When the headers are written, it reports the
// fuel used so far for the Perigee-Receipt header.
type meteredWriter struct {
	http.ResponseWriter
	requestUsage
	result         edgeproxy.Result
	timeline       *timeline.Timeline
	isHeadRequest  bool                 // the request's method is HEAD
	readUsage      func() runtime.Usage // nil = the guest was not started
	status         int                  // 0 until the headers are written
	wroteHeader    bool
	ended          bool
	remainingBytes int64 // bytes remaining of Content-Length; negative if unknown

	secrets *Secrets        // redacts the exception
	upgrade *egress.Upgrade // nil unless the client requested a protocol upgrade

	replaceNotFound func() bool // reports whether another response will replace one with status 404; may be nil
	replaced        bool        // the original response is being discarded

	explainsRefusal bool // errBufferRefusal may replace the response
	headerWithheld  bool // it will, unless a body follows

	unanswered    *atomic.Int32 // the localRevision.unanswered that counts this request; nil once it does not
	stopHangWatch func()        // see Canaries.watchForHang; may be nil
}

// markAnswered stops counting the request as unanswered. It may be called more than once.
func (m *meteredWriter) markAnswered() {
	if m.unanswered != nil {
		m.unanswered.Add(-1)
		m.unanswered = nil
	}
	if m.stopHangWatch != nil {
		m.stopHangWatch()
	}
}

// Meter implements runtime.Metered.
func (m *meteredWriter) Meter(f func() runtime.Usage) { m.readUsage = f }

// ColdStart implements process.ColdStarter.
func (m *meteredWriter) ColdStart(took time.Duration) {
	m.coldStart, m.result.Start = true, edgeproxy.StartCold
	m.result.StartTook += took
}

// Accept implements runtime.Accepter.
func (m *meteredWriter) Accept() { signalAccepted(m.ResponseWriter) }

// Alone implements runtime.LastCandidate.
func (m *meteredWriter) Alone() bool {
	l, ok := m.ResponseWriter.(edgeproxy.LastCandidate)
	return ok && l.Alone()
}

func signalAccepted(w http.ResponseWriter) {
	if a, ok := w.(edgeproxy.Accepter); ok {
		a.Accept()
	}
}

// Unwrap is for http.ResponseController.
func (m *meteredWriter) Unwrap() http.ResponseWriter { return m.ResponseWriter }

// FlushError is for http.ResponseController. Flushing a discarded response would send its header.
func (m *meteredWriter) FlushError() error {
	if m.replaced || m.headerWithheld {
		return nil
	}
	defer m.timeline.Begin(timeline.Transfer, "").End()
	return http.NewResponseController(m.ResponseWriter).Flush()
}

// WriteHeader implements http.ResponseWriter.
func (m *meteredWriter) WriteHeader(status int) {
	if replace := m.replaceNotFound; replace != nil && !m.wroteHeader && status == http.StatusNotFound {
		m.replaceNotFound, m.replaced = nil, replace()
	}
	if m.replaced {
		return
	}
	if !m.wroteHeader && status != http.StatusEarlyHints {
		m.wroteHeader, m.status = true, status
		if status < http.StatusInternalServerError { // an error counts until the canary run has recorded it
			m.markAnswered()
		}
		m.headerWithheld = m.mayBeUncaughtRefusal(status)
		m.beginResponse(status)
	}
	if m.headerWithheld {
		return
	}
	if status == http.StatusSwitchingProtocols {
		m.timeline.Stop()
	}
	m.ResponseWriter.WriteHeader(status)
}

func (m *meteredWriter) beginResponse(status int) {
	m.remainingBytes = -1
	if n, err := strconv.ParseInt(m.Header().Get("Content-Length"), 10, 64); err == nil {
		m.remainingBytes = n
	}

	u := m.readUsage()
	statusForbidsBody := status == http.StatusNoContent || status == http.StatusNotModified
	bodyless := m.isHeadRequest || m.remainingBytes == 0 || statusForbidsBody
	if bodyless || (m.remainingBytes > 0 && u.Final) {
		m.recordUsage(u, usage.Counts{})
	}

	u.Exception = m.secrets.Redact(m.key.Function, u.Exception)

	if rep, ok := m.ResponseWriter.(edgeproxy.Reporter); ok {
		r := m.result
		r.Fuel, r.Partial, r.Exception = u.Fuel, !u.Final, u.Exception
		rep.Report(r)
	}
}

// Write implements http.ResponseWriter.
func (m *meteredWriter) Write(p []byte) (int, error) {
	if m.replaced {
		return len(p), nil
	}
	if m.headerWithheld {
		m.headerWithheld = false
		m.ResponseWriter.WriteHeader(m.status)
	}
	if m.remainingBytes >= 0 {
		m.remainingBytes -= int64(len(p))
		if m.remainingBytes <= 0 && !m.requestCounted {
			m.recordUsage(m.readUsage(), usage.Counts{})
		}
	}
	defer m.timeline.Begin(timeline.Transfer, "").End()
	return m.ResponseWriter.Write(p)
}

// finishMetering records the remaining usage after the guest and its response have finished.
func (m *meteredWriter) finishMetering(u runtime.Usage, err error) {
	m.ended = true
	var outcome usage.Counts
	if guest := (*runtime.GuestError)(nil); errors.As(err, &guest) {
		outcome.Errors = 1
	} else if err != nil {
		outcome.Cut = 1
	}
	if m.readUsage != nil {
		m.recordUsage(u, outcome)
	}
}

// Rest implements runtime.BackgroundAccounter.
func (m *meteredWriter) Rest(u runtime.Usage, err error) {
	var outcome usage.Counts
	if guest := (*runtime.GuestError)(nil); errors.As(err, &guest) {
		outcome.Errors = 1
	}
	m.recordUsage(u, outcome)
}

// finishAfterPanic records the usage of a request whose handler panicked.
func (m *meteredWriter) finishAfterPanic() {
	if !m.ended && m.readUsage != nil {
		m.finishMetering(m.readUsage(), errors.New("panic"))
	}
}
