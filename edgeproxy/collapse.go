package edgeproxy

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/cache"
)

// executionInfo returns where the function ran, its timing and the number of attempts so far.
func (v *requestState) executionInfo() executionInfo {
	return executionInfo{v.receipt, v.timing, v.runLocation, v.attempts, v.exception, v.meta.jurisdiction}
}

// copyExecutionInfo adopts the node, timing and attempt count of a shared cache fill, so that this request reports them
// too.
func (v *requestState) copyExecutionInfo(r executionInfo) {
	mine := v.receipt
	v.receipt = r.receipt
	v.receipt.Via, v.receipt.Entry, v.receipt.ID = mine.Via, mine.Entry, mine.ID
	v.timing, v.runLocation, v.attempts, v.exception = r.timing, r.runLocation, r.attempts, r.exception
	v.meta.jurisdiction = r.jurisdiction
}

// waitForCacheFill waits while another client's identical request fetches the response. It returns the resulting cache
// entry if this request can use it.
func (v *requestState) waitForCacheFill(ctx context.Context, f *cacheFill, q *cacheLookup) (*cache.Entry, error) {
	defer f.leaveAndCancelIfUnneeded()
	timer := time.NewTimer(collapsedRequestWaitTimeout)
	defer timer.Stop()
	select {
	case <-f.entryReady:
	case <-timer.C:
		return nil, nil
	case <-ctx.Done():
		return nil, v.rootCause(ctx, context.Cause(ctx))
	}
	e := f.entry
	if e == nil || f.onlyForFirstClient {
		return nil, nil
	}
	if f.responseCache.store.Invalidated(q.key, e) { // this request may have joined after a purge
		return nil, nil
	}
	if (f.servesStaleOnError && e.Matches(q.header)) || e.Shared(q.header, q.requestCacheControl, time.Now()) {
		return e, nil
	}
	return nil, nil
}

// serveAsFillLeader streams the function's response to the client whose cache miss triggered the request.
func (v *requestState) serveAsFillLeader(ctx context.Context, f *cacheFill, plan *cache.Plan) error {
	defer f.leaveAndCancelIfUnneeded()
	gone := func() error { return v.rootCause(ctx, context.Cause(ctx)) }

	for hasHeader := false; !hasHeader; {
		select {
		case h := <-f.earlyHints:
			maps.Copy(v.response.Header(), h.header)
			v.response.WriteHeader(h.status)
			clear(v.response.Header())
		case <-f.headerReady:
			hasHeader = true
		case <-ctx.Done():
			return gone()
		}
	}

	// pendingEntry is set if the function's response is being cached, and status is 0 if there was no response.
	// The fill did not send the client's conditions, so only the complete entry can answer them. If the function did not
	// respond, a stale entry may still replace the error.
	if (f.pendingEntry != nil && isConditional(v.clientRequest.Header)) || f.status == 0 {
		select {
		case <-f.entryReady:
		case <-ctx.Done():
			return gone()
		}
	}

	// An entry that is ready is served like any cached response. Otherwise the body is streamed as it arrives.
	v.copyExecutionInfo(f.executionInfoAtHeader) // for the receipt: where the function ran, and how long it took
	status := cache.Status{Forward: plan.Why, Stored: f.pendingEntry != nil, Detail: f.uncacheableReason}
	select {
	case <-f.entryReady:
		switch {
		case f.entry != nil && f.servesStaleOnError:
			status.Status, status.Stored = f.status, false
			return v.serveCached(f.entry, cacheStale, status)
		case f.entry != nil && f.pendingEntry == nil: // no new body: the function has confirmed the stored one
			status.Status = f.status
			return v.serveCached(f.entry, cacheRevalidated, status)
		case f.entry != nil:
			return v.serveCached(f.entry, cacheMiss, status)
		}
	default:
	}

	if f.status == 0 {
		v.setCacheStatus(cacheMiss, status)
		v.lastOverload = f.upstreamRequest.lastOverload // the error response names the limit that was exceeded
		return f.failure()
	}

	if f.pendingEntry != nil {
		status.TTL, status.HasTTL = f.pendingEntry.Left(time.Now()), true
	}
	v.setCacheStatus(cacheMiss, status)
	return v.streamCacheFill(ctx, f)
}

// failure returns the error of a fill that produced no complete response.
func (f *cacheFill) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if errors.Is(f.err, errClientGone) || errors.Is(f.err, context.Canceled) { // the cache canceled the fill, not the client
		return errNodeLost
	}
	return f.err
}

// streamCacheFill copies the response of a fill to the client as it arrives.
func (v *requestState) streamCacheFill(ctx context.Context, f *cacheFill) error {
	h := v.response.Header()
	maps.Copy(h, f.sentHeader)
	v.response.WriteHeader(f.status)
	if v.response.headerErr != nil {
		return v.response.headerErr
	}
	if v.response.contentLength < 0 && !v.response.mustOmitBody {
		if v.response.FlushError() != nil {
			return errClientGone
		}
	}
	for {
		part, over, err := f.nextBodyChunk(ctx)
		switch {
		case over:
			f.mu.Lock()
			maps.Copy(h, f.trailer)
			last := f.finalExecutionInfo
			f.mu.Unlock()
			v.copyExecutionInfo(last)
			return f.failure()
		case err != nil:
			return v.rootCause(ctx, err)
		}
		if _, err := v.response.Write(part); err != nil {
			return errClientGone
		}
		if v.response.contentLength > v.response.uncompressedBytes {
			if v.response.FlushError() != nil {
				return errClientGone
			}
		}
	}
}
