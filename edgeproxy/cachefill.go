package edgeproxy

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/cache"
)

// cacheFill is a request that the cache sends to a function on behalf of one or more clients. The first client, the
// leader, receives the response as it streams. Followers wait until it is cached, and send their own requests if it is
// not cacheable. The fill runs in its own goroutine, because with singleflight a slow or disconnecting client would
// affect the others.
//
// It is the http.ResponseWriter for its own requestState.
type cacheFill struct {
	cached  *responseCache
	key     fillKey
	shared  bool // listed in cached.fetches until followers are released
	state   *requestState
	rules   cache.Rules
	asks    cache.Control
	request http.Header  // request headers visible to the function
	header  http.Header  // response headers, as returned by Header
	stale   *cache.Entry // entry to revalidate, or nil
	asked   time.Time
	cancel  context.CancelFunc

	lifetime []string      // value of cache.TargetedField, saved before it is stripped
	hints    chan hint     // informational responses; never closed
	headed   chan struct{} // closed when the fields below are set
	settled  chan struct{} // closed once entry is final
	ended    chan struct{} // closed when the fill has finished

	// Set before headed is closed.
	status  int // 0 = there is no response
	head    http.Header
	ran     runInfo
	pending *cache.Entry // entry being recorded, or nil
	why     string       // reason why the response is not cacheable

	// Set before settled is closed.
	entry   *cache.Entry // shared result; if nil, followers send their own requests
	lone    bool         // only the leader may use the entry
	instead bool         // the entry is used in place of an error

	mu        sync.Mutex // guards the rest
	clients   int
	kept      bool // the fill continues even without clients
	recording bool
	body      []byte // the whole body while recording, otherwise the unread part
	read      int
	counted   int64 // bytes of body in cached.recording
	over      bool
	moved     chan struct{} // closed and replaced when body or read changes
	err       error
	last      runInfo
	trailer   http.Header
}

type fillKey struct {
	cache.Key
	group string
}

// hint is an informational response.
type hint struct {
	status int
	header http.Header
}

// runInfo describes a function's execution, for the receipts of all clients that share its response.
type runInfo struct {
	receipt Receipt
	timing  timing
	where   int
	tries   int
}

const (
	fetchWindow = 256 << 10        // bytes buffered for the client when the response is not recorded
	fetchLinger = 30 * time.Second // how long recording continues after the last client leaves
)

// joinFill joins or starts the fill for a lookup, and reports whether this client is the leader. With renew, the fill
// is a background revalidation that no client waits for.
func (v *requestState) joinFill(q *cacheLookup, plan *cache.Plan, renew bool) (f *cacheFill, leads bool) {
	c, key := v.proxy.cached, fillKey{q.key, plan.Group}
	shared := renew || !plan.Alone && !q.asks.Impatient()
	if shared {
		c.mu.Lock()
		defer c.mu.Unlock()
		if f = c.fetches[key]; f != nil {
			if !renew {
				f.enter()
			}
			return f, false
		}
	}
	f = &cacheFill{
		cached: c, key: key, shared: shared, rules: q.rules, asks: q.asks, request: q.header, header: http.Header{}, stale: plan.Entry, asked: time.Now(), kept: renew,
		hints: make(chan hint, maxHints), headed: make(chan struct{}), settled: make(chan struct{}), ended: make(chan struct{}), moved: make(chan struct{}),
	}
	if !renew {
		f.clients = 1
	}
	if shared {
		c.fetches[key] = f
	}
	f.begin(v, q)
	return f, true
}

// begin starts the fill's goroutine.
func (f *cacheFill) begin(of *requestState, q *cacheLookup) {
	p := of.proxy
	ctx, end := context.WithCancel(context.WithoutCancel(of.in.Context()))
	stop := context.AfterFunc(p.life, end)
	f.cancel = end
	expire := func() {}
	var quiet *idleContext
	if limit := time.Duration(of.fn.Live.Manifest.Limits.Timeout); limit > 0 {
		quiet, expire = withIdleTimeout(ctx, limit, limit)
		ctx = quiet
	}

	in := of.out.WithContext(ctx)
	in.Method, in.Host, in.RequestURI, in.RemoteAddr = http.MethodGet, q.host(), q.key.Target, ""
	if q.facts.client != "" {
		in.RemoteAddr = of.in.RemoteAddr
	}
	in.Proto, in.ProtoMajor, in.ProtoMinor = "HTTP/1.1", 1, 1
	in.Header = maps.Clone(q.header)
	dropInternal(in.Header)
	if of.trace != (trace{}) {
		of.trace.put(in.Header)
	}
	if f.stale != nil {
		f.stale.Validators(in.Header)
	}
	v := &requestState{
		proxy: p, began: f.asked, in: in, out: in, facts: q.facts, trace: of.trace, host: of.host,
		view: of.view, fn: of.fn, rollout: of.rollout, steer: of.steer, level: ReceiptOff,
	}
	v.receipt = Receipt{Entry: of.receipt.Entry, Reason: ReasonRefused, ID: of.facts.id}
	v.stall.idle = quiet
	v.response = responseWriter{w: f, request: v, stall: &v.stall, metrics: p.metrics, onHeader: f.saveTargetedControl}
	f.state = v
	leave := p.fetches.leave
	if !p.fetches.enter() { // the proxy is shutting down
		leave = func() {}
		end()
	}
	go func() {
		defer leave()
		defer stop()
		defer end()
		defer expire()
		f.finish(f.forward(ctx))
	}()
}

// forward runs the function and converts panics to errors.
func (f *cacheFill) forward(ctx context.Context) (err error) {
	v := f.state
	defer func() {
		switch r := recover(); r {
		case nil:
		case http.ErrAbortHandler:
			err = errLost
		default:
			err = fmt.Errorf("%w: panic: %v", errLost, r)
			v.proxy.log.Error("cache fill panicked", "function", v.fn.Name, "id", v.facts.id, "err", err, "stack", string(debug.Stack()))
		}
	}()
	if err := v.forward(ctx); err != nil {
		return err
	}
	v.response.WriteHeader(http.StatusOK)
	cleanTrailerKeys(f.header)
	switch {
	case v.response.headerErr != nil:
		return v.response.headerErr
	case v.response.truncated():
		return errLost
	}
	return nil
}

// saveTargetedControl saves the gateway-specific cache directives before they are stripped.
func (f *cacheFill) saveTargetedControl(_ int, h http.Header) { f.lifetime = h[cache.TargetedField] }

// Header returns the header fields of the response.
func (f *cacheFill) Header() http.Header { return f.header }

// WriteHeader decides whether to cache the response, reuse the stale entry, or just pass the response on.
func (f *cacheFill) WriteHeader(status int) {
	if status < 200 {
		select {
		case f.hints <- hint{status, maps.Clone(f.header)}:
		default: // drop hints beyond maxHints
		}
		return
	}
	now, v := time.Now(), f.state
	f.status, f.head, f.ran = status, maps.Clone(f.header), v.runInfo()
	x := cache.Exchange{Request: f.request, Status: status, Response: f.head, Asked: f.asked, Answered: now}
	if f.lifetime != nil {
		x.Response = maps.Clone(f.head)
		x.Response[cache.TargetedField] = f.lifetime
	}
	settled := true
	switch {
	case f.stale != nil && status == http.StatusNotModified:
		keep := false
		f.entry, keep = f.rules.Freshen(f.stale, x)
		if f.lone = !keep || !f.cached.store.Store(f.key.Key, f.entry); f.lone {
			f.cached.store.Drop(f.key.Key, f.stale)
		}
	case f.canServeStale(status, now):
		f.entry, f.instead = f.stale, true
	default:
		f.pending, f.why = f.checkCacheable(x)
		if settled = f.pending == nil; settled && status < 500 {
			f.cached.store.Drop(f.key.Key, f.stale)
			f.cached.store.Alone(f.key.Key, now)
		}
	}
	f.mu.Lock()
	if f.recording = f.pending != nil; f.recording && v.response.contentLength > 0 {
		f.body = make([]byte, 0, min(v.response.contentLength, fetchWindow)) // grows as more data arrives
	}
	if settled && f.entry == nil {
		f.requireClientsLocked()
	}
	f.mu.Unlock()
	close(f.headed)
	if settled {
		f.releaseFollowers()
	}
}

// canServeStale reports whether the stale entry may replace an error. Status 0 means that there was no response.
func (f *cacheFill) canServeStale(status int, now time.Time) bool {
	return f.stale != nil && (status == 0 || status >= 500) && f.stale.MayReplaceError(f.asks, now)
}

// checkCacheable returns a new entry for the response, or the reason why it is not cacheable.
func (f *cacheFill) checkCacheable(x cache.Exchange) (*cache.Entry, string) {
	a := &f.state.response
	switch {
	case f.ran.receipt.Revision != f.key.Revision: // happens during a rollout
		return nil, "revision"
	case a.contentLength > f.cached.store.MaxBody():
		return nil, "too-large"
	}
	return f.rules.Judge(x)
}

// releaseFollowers wakes the waiting followers. The fill's goroutine calls it exactly once.
func (f *cacheFill) releaseFollowers() {
	if f.shared {
		f.cached.mu.Lock()
		delete(f.cached.fetches, f.key)
		f.cached.mu.Unlock()
	}
	close(f.settled)
}

// Write buffers body data. If the response is not being recorded, it blocks until the client catches up.
func (f *cacheFill) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entry != nil && f.pending == nil {
		return len(p), nil // a cached entry is served instead
	}
	if f.recording && !f.reserveBytesLocked(len(p)) {
		f.recording = false
		f.releaseBytesLocked()
		f.mu.Unlock()
		f.releaseFollowers()
		f.mu.Lock()
		f.requireClientsLocked()
		f.trimLocked()
	}
	for !f.recording && len(f.body)-f.read >= fetchWindow {
		moved := f.moved
		f.mu.Unlock()
		select {
		case <-moved:
		case <-f.state.in.Context().Done():
			f.mu.Lock()
			return 0, context.Cause(f.state.in.Context())
		}
		f.mu.Lock()
	}
	f.body = append(f.body, p...)
	f.notifyLocked()
	return len(p), nil
}

// requireClientsLocked makes the fill depend on its clients: it is canceled as soon as none are left.
func (f *cacheFill) requireClientsLocked() {
	if f.kept = false; f.clients == 0 {
		f.cancel()
	}
}

// reserveBytesLocked accounts for n more recorded bytes and reports whether they fit within the limits.
func (f *cacheFill) reserveBytesLocked(n int) bool {
	f.counted += int64(n)
	return f.cached.recording.Add(int64(n)) <= f.cached.maxRecording && int64(len(f.body)+n) <= f.cached.store.MaxBody()
}

func (f *cacheFill) releaseBytesLocked() {
	f.cached.recording.Add(-f.counted)
	f.counted = 0
}

// trimLocked discards the consumed part of a body that is not recorded. It copies the rest, because the leader may
// still be using the old slice.
func (f *cacheFill) trimLocked() {
	if !f.recording && f.read > 0 {
		f.body = append([]byte(nil), f.body[f.read:]...)
		f.read = 0
	}
}

func (f *cacheFill) notifyLocked() {
	close(f.moved)
	f.moved = make(chan struct{})
}

// next waits for more body data and returns it. At the end of the body, over is true, and err is set if the body was
// truncated.
func (f *cacheFill) next(ctx context.Context) (part []byte, over bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for {
		switch {
		case f.read < len(f.body):
			part = f.body[f.read:len(f.body):len(f.body)]
			f.read = len(f.body)
			f.trimLocked()
			f.notifyLocked()
			return part, false, nil
		case f.over:
			return nil, true, f.err
		}
		moved := f.moved
		f.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
		f.mu.Lock()
		if err != nil {
			return nil, false, err
		}
	}
}

// finish caches a completely recorded response and wakes all waiting clients.
func (f *cacheFill) finish(err error) {
	now := time.Now()
	headless := f.status == 0
	if headless && f.canServeStale(0, now) {
		f.entry, f.instead = f.stale, true
	}
	f.mu.Lock()
	trailer := http.Header{}
	for name, values := range f.header {
		if strings.HasPrefix(name, http.TrailerPrefix) {
			trailer[name] = values
		}
	}
	unsettled := f.recording || headless
	if f.recording && err == nil && len(trailer) == 0 {
		if cap(f.body)-len(f.body) > len(f.body)/8 { // avoid caching unused capacity
			f.body = bytes.Clone(f.body)
		}
		if e := f.pending.WithBody(f.body); f.cached.store.Store(f.key.Key, e) {
			f.entry = e
		}
	}
	f.releaseBytesLocked()
	f.recording, f.over, f.err, f.last, f.trailer = false, true, err, f.state.runInfo(), trailer
	if headless {
		f.ran = f.last
		close(f.headed)
	}
	f.notifyLocked()
	f.mu.Unlock()
	if unsettled {
		f.releaseFollowers()
	}
	f.state.proxy.metrics.cachedBytes.Set(float64(f.cached.store.Size()))
	close(f.ended)
}

func (f *cacheFill) enter() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clients++
}

// leave removes a client. The fill is canceled when the last one leaves, unless it is recording, in which case it has
// fetchLinger to finish.
func (f *cacheFill) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.clients--; f.clients > 0 || f.kept || f.over {
		return
	}
	if !f.recording {
		f.cancel()
		return
	}
	f.kept = true
	timer := time.AfterFunc(fetchLinger, f.cancel)
	go func() { // exits when the fill finishes
		<-f.ended
		timer.Stop()
	}()
}

var _ http.ResponseWriter = (*cacheFill)(nil)
