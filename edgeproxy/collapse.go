package edgeproxy

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/cache"
)

// runInfo returns the current details of the function's execution.
func (v *requestState) runInfo() runInfo {
	return runInfo{v.receipt, v.timing, v.runLocation, v.attempts}
}

// copyRunInfo copies the execution details of a cache fill into this request's receipt.
func (v *requestState) copyRunInfo(r runInfo) {
	mine := v.receipt
	v.receipt = r.receipt
	v.receipt.Via, v.receipt.Entry, v.receipt.ID = mine.Via, mine.Entry, mine.ID
	v.timing, v.runLocation, v.attempts = r.timing, r.runLocation, r.attempts
}

// waitForCacheFill waits for a fill that another client started. It returns the resulting entry if this request
// can use it.
func (v *requestState) waitForCacheFill(ctx context.Context, f *cacheFill, q *cacheLookup) (*cache.Entry, error) {
	defer f.removeClient()
	timer := time.NewTimer(collapseTimeout)
	defer timer.Stop()
	select {
	case <-f.entryReady:
	case <-timer.C:
		return nil, nil
	case <-ctx.Done():
		return nil, v.rootCause(ctx, context.Cause(ctx))
	}
	now := time.Now()
	if e := f.entry; e != nil && !f.leaderOnly && (f.replacesError && e.Matches(q.header) || e.Shared(q.header, q.requestControl, now)) {
		return e, nil
	}
	return nil, nil
}

// serveAsFillLeader streams the response of a fill to the client that started it.
func (v *requestState) serveAsFillLeader(ctx context.Context, f *cacheFill, plan *cache.Plan) error {
	defer f.removeClient()
	gone := func() error { return v.rootCause(ctx, context.Cause(ctx)) }
	for head := false; !head; {
		select {
		case h := <-f.earlyHints:
			maps.Copy(v.response.Header(), h.header)
			v.response.WriteHeader(h.status)
			clear(v.response.Header())
		case <-f.headerReady:
			head = true
		case <-ctx.Done():
			return gone()
		}
	}
	if f.pendingEntry != nil && isConditional(v.clientRequest.Header) || f.status == 0 {
		select {
		case <-f.entryReady:
		case <-ctx.Done():
			return gone()
		}
	}
	v.copyRunInfo(f.runInfoAtHeader)
	s := cache.Status{Forward: plan.Why, Stored: f.pendingEntry != nil, Detail: f.uncacheableReason}
	select {
	case <-f.entryReady:
		switch {
		case f.entry != nil && f.replacesError:
			s.Status, s.Stored = f.status, false
			return v.serveCached(f.entry, cacheStale, s)
		case f.entry != nil && f.pendingEntry == nil:
			s.Status = f.status
			return v.serveCached(f.entry, cacheRevalidated, s)
		case f.entry != nil:
			return v.serveCached(f.entry, cacheMiss, s)
		}
	default:
	}
	if f.status == 0 {
		v.setCacheStatus(cacheMiss, s)
		v.lastOverload = f.state.lastOverload
		return f.failure()
	}
	if f.pendingEntry != nil {
		s.TTL, s.HasTTL = f.pendingEntry.Left(time.Now()), true
	}
	v.setCacheStatus(cacheMiss, s)
	return v.streamCacheFill(ctx, f)
}

// failure returns the error of a fill that produced no response.
func (f *cacheFill) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if errors.Is(f.err, errClientGone) { // the cache canceled the fill, not the client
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
	if v.response.contentLength < 0 && !v.response.bodiless {
		if v.response.FlushError() != nil {
			return errClientGone
		}
	}
	for {
		part, over, err := f.nextBodyChunk(ctx)
		switch {
		case over && err != nil:
			return errNodeLost
		case over:
			f.mu.Lock()
			maps.Copy(h, f.trailer)
			last := f.finalRunInfo
			f.mu.Unlock()
			v.copyRunInfo(last)
			return nil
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
