package worker

import (
	"errors"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/internal/egress"
	"github.com/perigee-edge/perigee/node/billing"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/usage"
)

// requestUsage records one request in the usage table exactly once. Resources used after that point are added as
// increments.
type requestUsage struct {
	mu      sync.Mutex // guards the fields that charge updates; a guest may outlive its response
	table   *usage.Table
	key     usage.Key
	cold    bool
	counted bool
	failed  bool          // the request was counted as an error
	charged runtime.Usage // usage recorded so far

	spending *billing.Spending // nil = the function has no budget
}

// add adds counts to the usage table and the budget.
func (b *requestUsage) add(c *usage.Counts, now time.Time) {
	b.table.Add(b.key, c, now)
	b.spending.Add(c)
}

// charge counts the request on the first call and adds the usage since the previous call.
func (b *requestUsage) charge(u runtime.Usage, outcome usage.Counts) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.counted && u.Wall < b.charged.Wall {
		return // a later reading has already been recorded
	}
	c := outcome
	failed := c.Errors > 0 || u.Exception != ""
	c.Errors = 0
	if failed && !b.failed {
		b.failed, c.Errors = true, 1
	}
	c.Fuel = u.Fuel - b.charged.Fuel
	c.Wall = uint64(u.Wall - b.charged.Wall)
	c.Guest = uint64(u.Guest - b.charged.Guest)
	c.PageMicros = pageMicros(u) - pageMicros(b.charged)
	c.PeakPages = uint64(u.MemoryPages)
	c.BytesIn = uint64(u.BytesIn - b.charged.BytesIn)
	c.BytesOut = uint64(u.BytesOut - b.charged.BytesOut)
	if !b.counted {
		b.counted = true
		c.Requests = 1
		switch u.Start {
		case runtime.StartFresh:
			c.Fresh = 1
		case runtime.StartImage:
			c.Image = 1
		case runtime.StartReset:
			c.Reset = 1
		}
		if b.cold {
			c.Cold = 1
		}
	}
	b.charged = u
	b.add(&c, time.Now())
}

func pageMicros(u runtime.Usage) uint64 {
	return uint64(u.MemoryPages) * uint64(u.Wall/time.Microsecond)
}

// meteredWriter is the ResponseWriter that meters a guest's response. It records the request before writing the last
// byte, so a client that has the whole response also sees it in the usage. It reports the fuel for the receipt when the
// headers are written.
type meteredWriter struct {
	http.ResponseWriter
	requestUsage
	result edgeproxy.Result
	head   bool                 // the request's method is HEAD
	meter  func() runtime.Usage // nil = the guest was not started
	status int                  // 0 until the headers are written
	wrote  bool
	ended  bool
	left   int64 // bytes remaining of Content-Length; negative if unknown

	upgrade *egress.Upgrade // nil unless the client requested a protocol upgrade
}

// Meter implements runtime.Metered.
func (m *meteredWriter) Meter(f func() runtime.Usage) { m.meter = f }

// Accept implements runtime.Accepter.
func (m *meteredWriter) Accept() { accept(m.ResponseWriter) }

// Alone implements runtime.Lone.
func (m *meteredWriter) Alone() bool {
	l, ok := m.ResponseWriter.(edgeproxy.Lone)
	return ok && l.Alone()
}

func accept(w http.ResponseWriter) {
	if a, ok := w.(edgeproxy.Accepter); ok {
		a.Accept()
	}
}

// Unwrap is for http.ResponseController.
func (m *meteredWriter) Unwrap() http.ResponseWriter { return m.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (m *meteredWriter) WriteHeader(status int) {
	if !m.wrote && status != http.StatusEarlyHints {
		m.wrote, m.status = true, status
		m.begin(status)
	}
	m.ResponseWriter.WriteHeader(status)
}

func (m *meteredWriter) begin(status int) {
	m.left = -1
	if n, err := strconv.ParseInt(m.Header().Get("Content-Length"), 10, 64); err == nil {
		m.left = n
	}
	u := m.meter()
	bodyless := m.head || m.left == 0 || status == http.StatusNoContent || status == http.StatusNotModified
	if bodyless || m.left > 0 && u.Final {
		m.charge(u, usage.Counts{})
	}
	if rep, ok := m.ResponseWriter.(edgeproxy.Reporter); ok {
		r := m.result
		r.Fuel, r.Partial = u.Fuel, !u.Final
		rep.Report(r)
	}
}

// Write implements http.ResponseWriter.
func (m *meteredWriter) Write(p []byte) (int, error) {
	if m.left >= 0 {
		if m.left -= int64(len(p)); m.left <= 0 && !m.counted {
			m.charge(m.meter(), usage.Counts{})
		}
	}
	return m.ResponseWriter.Write(p)
}

// end records the remaining usage after the guest and its response have finished.
func (m *meteredWriter) end(u runtime.Usage, err error) {
	m.ended = true
	var outcome usage.Counts
	if guest := (*runtime.GuestError)(nil); errors.As(err, &guest) {
		outcome.Errors = 1
	} else if err != nil {
		outcome.Cut = 1
	}
	if m.meter != nil {
		m.charge(u, outcome)
	}
}

// Rest implements runtime.Lingering.
func (m *meteredWriter) Rest(u runtime.Usage, err error) {
	var outcome usage.Counts
	if guest := (*runtime.GuestError)(nil); errors.As(err, &guest) {
		outcome.Errors = 1
	}
	m.charge(u, outcome)
}

// finishAfterPanic records the usage of a request whose handler panicked.
func (m *meteredWriter) finishAfterPanic() {
	if !m.ended && m.meter != nil {
		m.end(m.meter(), errors.New("panic"))
	}
}
