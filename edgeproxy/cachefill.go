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
	responseCache       *responseCache
	key                 cacheFillKey
	acceptsFollowers    bool // other requests may join this fill, which is listed in responseCache.fillsInProgress
	upstreamRequest     *requestState
	rules               cache.Rules
	requestCacheControl cache.Control
	requestHeader       http.Header  // request headers visible to the function
	header              http.Header  // response headers, as returned by Header
	staleEntry          *cache.Entry // entry to revalidate, or nil
	requestedAt         time.Time
	cancel              context.CancelFunc

	gatewayCacheControl []string                   // value of cache.TargetedField, saved before it is stripped
	earlyHints          chan informationalResponse // informational responses; never closed
	headerReady         chan struct{}              // closed when the response header has arrived
	entryReady          chan struct{}              // closed once entry is final
	done                chan struct{}              // closed when the fill has finished

	// These fields are set before headerReady is closed.
	status                int // the function's HTTP status; 0 if it did not respond
	sentHeader            http.Header
	executionInfoAtHeader executionInfo
	pendingEntry          *cache.Entry // cache entry whose body is still being received, or nil
	isPublicFile          bool         // the worker has marked the response as one
	uncacheableReason     string       // reason why the response is not cacheable

	// These fields are set before entryReady is closed.
	entry              *cache.Entry // shared result; if nil, followers send their own requests
	onlyForFirstClient bool         // only the client that started the fill may use the cache entry
	servesStaleOnError bool         // the function failed, so the stale cache entry is served instead (stale-if-error)

	mu                 sync.Mutex // guards the rest
	clientCount        int
	runsWithoutClients bool // the fill continues even without clients
	recordingBody      bool
	body               []byte // the whole body while recording, otherwise the unread part
	readOffset         int
	reservedBytes      int64 // bytes of body counted in responseCache.bufferedFillBytes
	finished           bool
	bodyChanged        chan struct{} // closed and replaced when body or readOffset changes
	err                error
	finalExecutionInfo executionInfo
	trailer            http.Header
}

type cacheFillKey struct {
	cache.Key
	variantGroup string
}

// informationalResponse is a 1xx response, such as 103 Early Hints.
type informationalResponse struct {
	status int
	header http.Header
}

// executionInfo describes where and how a function ran. It fills the Perigee-Receipt header of every client that shares
// the response.
type executionInfo struct {
	receipt      Receipt
	timing       serverTiming
	runLocation  int
	attempts     int
	exception    string
	jurisdiction string
}

const (
	cacheFillBufferBytes      = 256 << 10        // bytes buffered for the client when the response is not recorded
	abandonedCacheFillTimeout = 30 * time.Second // how long recording continues after the last client leaves
)

// joinOrStartCacheFill joins or starts the fill for a lookup, and reports whether this client is the leader. With
// renew, the fill is a background revalidation that no client waits for.
func (v *requestState) joinOrStartCacheFill(q *cacheLookup, plan *cache.Plan, renew bool) (f *cacheFill, leads bool) {
	c, key := v.proxy.responseCache, cacheFillKey{q.key, plan.Group}
	shared := renew || (!plan.Alone && !q.requestCacheControl.Impatient())
	if shared {
		c.mu.Lock()
		defer c.mu.Unlock()
		if f = c.fillsInProgress[key]; f != nil && !f.canceled() {
			if !renew {
				f.addClient()
			}
			return f, false
		}
	}
	f = &cacheFill{
		responseCache:       c,
		key:                 key,
		acceptsFollowers:    shared,
		rules:               q.rules,
		requestCacheControl: q.requestCacheControl,
		requestHeader:       q.header,
		header:              http.Header{},
		staleEntry:          plan.Entry,
		requestedAt:         time.Now(),
		runsWithoutClients:  renew,
		earlyHints:          make(chan informationalResponse, maxEarlyHints),
		headerReady:         make(chan struct{}),
		entryReady:          make(chan struct{}),
		done:                make(chan struct{}),
		bodyChanged:         make(chan struct{}),
	}
	if !renew {
		f.clientCount = 1
	}
	if shared {
		c.fillsInProgress[key] = f
	}
	f.start(v, q)
	return f, true
}

// canceled reports whether the fill has been given up. Its handler may still be running, and may then end its response early.
func (f *cacheFill) canceled() bool { return f.upstreamRequest.clientRequest.Context().Err() != nil }

// start starts the fill's goroutine. leader is the request that caused the fill.
func (f *cacheFill) start(leader *requestState, q *cacheLookup) {
	p := leader.proxy

	// Other clients may join the fill, so it does not end with the leader's request. Shortly after an invalidation,
	// cacheFillContext also makes the function read at the primaries. A stale replica would put the old response back into
	// the cache.
	ctx, cancel := context.WithCancel(leader.cacheFillContext(q.key))
	stop := context.AfterFunc(p.lifetimeCtx, cancel)
	f.cancel = cancel

	expire := func() {}
	var idleCtx *idleContext
	if limit := time.Duration(leader.fn.Live.Manifest.Limits.Timeout); limit > 0 {
		var excused func() bool
		if leader.isPatient() { // the function may stay silent for as long as any client waits
			excused = f.hasClients
		}
		idleCtx, expire = withExcusableTimeout(ctx, limit, limit, excused)
		ctx = idleCtx
	}

	r := f.newRequest(ctx, leader, q)
	v := &requestState{
		proxy:          p,
		startedAt:      f.requestedAt,
		clientRequest:  r,
		outRequest:     r,
		meta:           q.meta,
		trace:          leader.trace,
		host:           leader.host,
		view:           leader.view,
		fn:             leader.fn,
		rollout:        leader.rollout,
		split:          leader.split,
		choseRevision:  leader.choseRevision,
		regionSteering: leader.regionSteering,
		receiptLevel:   ReceiptOff,
	}
	v.receipt = Receipt{Entry: leader.receipt.Entry, Reason: ReasonRefused, ID: leader.meta.id} // until a node is chosen
	v.stallGuard.idleCtx = idleCtx
	v.response = responseWriter{
		w:          f,
		request:    v,
		stallGuard: &v.stallGuard,
		metrics:    p.metrics,
		onHeader:   f.saveGatewayCacheControl,
	}
	if q.forPublicFile {
		v.fileFill = f // lets notePublicFile confirm that the worker has sent a public file
	}
	f.upstreamRequest = v

	leave := p.cacheFillGate.leave
	if !p.cacheFillGate.enter() { // the proxy is shutting down
		leave = func() {}
		cancel()
	}
	go func() {
		defer leave()
		defer stop()
		defer cancel()
		defer expire()
		f.finish(f.forward(ctx))
	}()
}

// newRequest returns the fill's GET request, with the headers that the lookup lets the function see. It is conditional if
// the fill revalidates an entry.
func (f *cacheFill) newRequest(ctx context.Context, leader *requestState, q *cacheLookup) *http.Request {
	r := leader.outRequest.WithContext(ctx)
	r.Method, r.Host, r.RequestURI, r.RemoteAddr = http.MethodGet, q.host(), q.key.Target, ""
	if q.meta.clientIP != "" {
		r.RemoteAddr = leader.clientRequest.RemoteAddr
	}
	r.Proto, r.ProtoMajor, r.ProtoMinor = "HTTP/1.1", 1, 1

	r.Header = maps.Clone(q.header)
	dropInternalHeaders(r.Header)
	if leader.trace != (traceContext{}) {
		leader.trace.inject(r.Header)
	}
	if f.staleEntry != nil {
		f.staleEntry.Validators(r.Header)
	}
	return r
}

// forward runs the function and converts panics to errors.
func (f *cacheFill) forward(ctx context.Context) (err error) {
	v := f.upstreamRequest
	defer func() {
		switch r := recover(); r {
		case nil:
		default:
			err = fmt.Errorf("%w: panic: %v", errNodeLost, r)
			v.proxy.log.Error("cache fill panicked", "function", v.fn.Name, "id", v.meta.id, "err", err, "stack", string(debug.Stack()))
		}
	}()
	if err := v.forward(ctx); err != nil {
		return err
	}
	v.response.WriteHeader(http.StatusOK)
	stripForbiddenResponseTrailers(f.header)
	switch {
	case v.response.headerErr != nil:
		return v.response.headerErr
	case v.response.isBodyTruncated():
		return errShortBody
	case f.canceled():
		return context.Cause(ctx)
	}
	return nil
}

// saveGatewayCacheControl saves the gateway-specific cache directives before they are stripped.
func (f *cacheFill) saveGatewayCacheControl(_ int, h http.Header) {
	f.gatewayCacheControl = h[cache.TargetedField]
}

// Header returns the header fields of the response.
func (f *cacheFill) Header() http.Header { return f.header }

// WriteHeader decides whether to cache the response, reuse the stale entry, or just pass the response on.
func (f *cacheFill) WriteHeader(status int) {
	if status < 200 {
		select {
		case f.earlyHints <- informationalResponse{status, maps.Clone(f.header)}:
		default: // drop hints beyond maxEarlyHints
		}
		return
	}

	now, v := time.Now(), f.upstreamRequest
	f.status, f.sentHeader, f.executionInfoAtHeader = status, maps.Clone(f.header), v.executionInfo()
	exchange := cache.Exchange{
		Request:  f.requestHeader,
		Status:   status,
		Response: f.sentHeader,
		Asked:    f.requestedAt,
		Answered: now,
	}

	// The directives for the gateway were stripped from what clients get, but still govern caching.
	if f.gatewayCacheControl != nil {
		exchange.Response = maps.Clone(f.sentHeader)
		exchange.Response[cache.TargetedField] = f.gatewayCacheControl
	}

	// Followers keep waiting only for a new cacheable response, whose entry still lacks its body.
	entryIsFinal := true
	switch {
	case f.staleEntry != nil && status == http.StatusNotModified:
		// The 304 may forbid further caching, and Store refuses an entry that was purged or invalidated since the request
		// left. The followers must then ask for themselves.
		keep := false
		f.entry, keep = f.rules.Freshen(f.staleEntry, exchange)
		f.onlyForFirstClient = !keep || !f.responseCache.store.Store(f.key.Key, f.entry)
		if f.onlyForFirstClient {
			f.responseCache.store.Drop(f.key.Key, f.staleEntry)
		}
	case f.canServeStale(status, now):
		f.entry, f.servesStaleOnError = f.staleEntry, true
	default:
		f.pendingEntry, f.uncacheableReason = f.checkCacheable(exchange)
		entryIsFinal = f.pendingEntry == nil

		// A server error says nothing about whether the resource is cacheable, so the stale entry stays.
		if entryIsFinal && status < 500 {
			// The response is uncacheable, so later requests for it should not wait for each other.
			f.responseCache.store.Drop(f.key.Key, f.staleEntry)
			f.responseCache.store.Alone(f.key.Key, now)
		}
	}

	f.mu.Lock()
	f.recordingBody = f.pendingEntry != nil
	if f.recordingBody && v.response.contentLength > 0 {
		f.body = make([]byte, 0, min(v.response.contentLength, cacheFillBufferBytes)) // grows as more data arrives
	}
	if entryIsFinal && f.entry == nil {
		// Nothing will be cached, so even a background refresh has no reason to outlast its clients.
		f.cancelWithoutClientsLocked()
	}
	f.mu.Unlock()

	if entryIsFinal { // the leader checks entryReady without waiting, as soon as headerReady is closed
		f.releaseFollowers()
	}
	close(f.headerReady)
}

// canServeStale reports whether the stale entry may replace an error. Status 0 means that there was no response.
func (f *cacheFill) canServeStale(status int, now time.Time) bool {
	failed := status == 0 || status >= 500
	return f.staleEntry != nil && failed && f.staleEntry.MayReplaceError(f.requestCacheControl, now)
}

// checkCacheable returns a new entry for the response, or the reason why it is not cacheable.
func (f *cacheFill) checkCacheable(x cache.Exchange) (*cache.Entry, string) {
	a := &f.upstreamRequest.response
	switch {
	case f.executionInfoAtHeader.receipt.Revision != f.key.Revision: // during a rollout, a different revision than the cache key's may respond
		return nil, "revision"
	case a.contentLength > f.responseCache.store.MaxBody():
		return nil, "too-large"
	case f.upstreamRequest.fileFill != nil:
		return f.judgePublicFile(x)
	}
	return f.rules.Judge(x)
}

// releaseFollowers wakes the waiting followers. The fill's goroutine calls it exactly once.
func (f *cacheFill) releaseFollowers() {
	if f.acceptsFollowers {
		f.responseCache.mu.Lock()
		if f.responseCache.fillsInProgress[f.key] == f { // a canceled fill may have been replaced
			delete(f.responseCache.fillsInProgress, f.key)
		}
		f.responseCache.mu.Unlock()
	}
	close(f.entryReady)
}

// Write buffers body data. If the response is not being recorded, it blocks until the client catches up.
func (f *cacheFill) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entry != nil && f.pendingEntry == nil {
		return len(p), nil // a cached entry is served instead
	}
	if f.recordingBody && !f.reserveBytesLocked(len(p)) {
		f.recordingBody = false
		f.releaseBytesLocked()
		f.mu.Unlock()
		f.releaseFollowers()
		f.mu.Lock()
		f.cancelWithoutClientsLocked()
		f.discardConsumedLocked()
	}
	for !f.recordingBody && len(f.body)-f.readOffset >= cacheFillBufferBytes {
		moved := f.bodyChanged
		f.mu.Unlock()
		select {
		case <-moved:
		case <-f.upstreamRequest.clientRequest.Context().Done():
			f.mu.Lock()
			return 0, context.Cause(f.upstreamRequest.clientRequest.Context())
		}
		f.mu.Lock()
	}
	f.body = append(f.body, p...)
	f.wakeWaitersLocked()
	return len(p), nil
}

// cancelWithoutClientsLocked arranges for the cache fill to be canceled as soon as no client is waiting for it.
func (f *cacheFill) cancelWithoutClientsLocked() {
	f.runsWithoutClients = false
	if f.clientCount == 0 {
		f.cancel()
	}
}

// reserveBytesLocked accounts for n more recorded bytes and reports whether they fit within the limits.
func (f *cacheFill) reserveBytesLocked(n int) bool {
	f.reservedBytes += int64(n)
	return f.responseCache.bufferedFillBytes.Add(int64(n)) <= f.responseCache.maxFillBytes && int64(len(f.body)+n) <= f.responseCache.store.MaxBody()
}

func (f *cacheFill) releaseBytesLocked() {
	f.responseCache.bufferedFillBytes.Add(-f.reservedBytes)
	f.reservedBytes = 0
}

// discardConsumedLocked discards the consumed part of a body that is not recorded. It copies the rest, because the
// leader may still be using the old slice.
func (f *cacheFill) discardConsumedLocked() {
	if !f.recordingBody && f.readOffset > 0 {
		f.body = append([]byte(nil), f.body[f.readOffset:]...)
		f.readOffset = 0
	}
}

func (f *cacheFill) wakeWaitersLocked() {
	close(f.bodyChanged)
	f.bodyChanged = make(chan struct{})
}

// nextBodyChunk waits for more body data and returns it. At the end of the body, over is true, and err is set if
// the body was truncated.
func (f *cacheFill) nextBodyChunk(ctx context.Context) (part []byte, over bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for {
		switch {
		case f.readOffset < len(f.body):
			part = f.body[f.readOffset:len(f.body):len(f.body)]
			f.readOffset = len(f.body)
			f.discardConsumedLocked()
			f.wakeWaitersLocked()
			return part, false, nil
		case f.finished:
			return nil, true, f.err
		}
		moved := f.bodyChanged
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
		f.entry, f.servesStaleOnError = f.staleEntry, true
	}
	f.mu.Lock()
	trailer := http.Header{}
	for name, values := range f.header {
		if strings.HasPrefix(name, http.TrailerPrefix) {
			trailer[name] = values
		}
	}
	unsettled := f.recordingBody || headless
	if f.recordingBody && err == nil && len(trailer) == 0 {
		if cap(f.body)-len(f.body) > len(f.body)/8 { // avoid caching unused capacity
			f.body = bytes.Clone(f.body)
		}
		if e := f.pendingEntry.WithBody(f.body); f.responseCache.store.Store(f.key.Key, e) {
			f.entry = e
		}
	}
	f.releaseBytesLocked()
	f.recordingBody, f.finished, f.err, f.finalExecutionInfo, f.trailer = false, true, err, f.upstreamRequest.executionInfo(), trailer
	if headless {
		f.executionInfoAtHeader = f.finalExecutionInfo
		close(f.headerReady)
	}
	f.wakeWaitersLocked()
	f.mu.Unlock()
	if unsettled {
		f.releaseFollowers()
	}
	f.upstreamRequest.proxy.metrics.cachedBytes.Set(float64(f.responseCache.store.Size()))
	close(f.done)
}

func (f *cacheFill) addClient() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clientCount++
}

// leaveAndCancelIfUnneeded records that a client stopped waiting for the response. When the last one leaves, the fill is
// canceled, unless the response is being cached, in which case it has abandonedCacheFillTimeout to finish.
func (f *cacheFill) leaveAndCancelIfUnneeded() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clientCount--
	if f.clientCount > 0 || f.runsWithoutClients || f.finished {
		return
	}
	if !f.recordingBody {
		f.cancel()
		return
	}
	f.runsWithoutClients = true
	timer := time.AfterFunc(abandonedCacheFillTimeout, f.cancel)
	go func() { // exits when the fill finishes
		<-f.done
		timer.Stop()
	}()
}

var _ http.ResponseWriter = (*cacheFill)(nil)
