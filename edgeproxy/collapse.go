package edgeproxy

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/cache"
)

// runInfo returns the current details of the function's execution.
func (v *requestState) runInfo() runInfo { return runInfo{v.receipt, v.timing, v.where, v.tries} }

// copyRunInfo copies the execution details of a cache fill into this request's receipt.
func (v *requestState) copyRunInfo(r runInfo) {
	mine := v.receipt
	v.receipt = r.receipt
	v.receipt.Via, v.receipt.Entry, v.receipt.ID = mine.Via, mine.Entry, mine.ID
	v.timing, v.where, v.tries = r.timing, r.where, r.tries
}

// followFill waits for a fill that another client started. It returns the resulting entry if this request can use it.
func (v *requestState) followFill(ctx context.Context, f *cacheFill, q *cacheLookup) (*cache.Entry, error) {
	defer f.leave()
	timer := time.NewTimer(collapseTimeout)
	defer timer.Stop()
	select {
	case <-f.settled:
	case <-timer.C:
		return nil, nil
	case <-ctx.Done():
		return nil, v.rootCause(ctx, context.Cause(ctx))
	}
	now := time.Now()
	if e := f.entry; e != nil && !f.lone && (f.instead && e.Matches(q.header) || e.Shared(q.header, q.asks, now)) {
		return e, nil
	}
	return nil, nil
}

// leadFill streams the response of a fill to the client that started it.
func (v *requestState) leadFill(ctx context.Context, f *cacheFill, plan *cache.Plan) error {
	defer f.leave()
	gone := func() error { return v.rootCause(ctx, context.Cause(ctx)) }
	for head := false; !head; {
		select {
		case h := <-f.hints:
			maps.Copy(v.response.Header(), h.header)
			v.response.WriteHeader(h.status)
			clear(v.response.Header())
		case <-f.headed:
			head = true
		case <-ctx.Done():
			return gone()
		}
	}
	if f.pending != nil && isConditional(v.in.Header) || f.status == 0 {
		select {
		case <-f.settled:
		case <-ctx.Done():
			return gone()
		}
	}
	v.copyRunInfo(f.ran)
	s := cache.Status{Forward: plan.Why, Stored: f.pending != nil, Detail: f.why}
	select {
	case <-f.settled:
		switch {
		case f.entry != nil && f.instead:
			s.Status, s.Stored = f.status, false
			return v.serveCached(f.entry, cacheStale, s)
		case f.entry != nil && f.pending == nil:
			s.Status = f.status
			return v.serveCached(f.entry, cacheChecked, s)
		case f.entry != nil:
			return v.serveCached(f.entry, cacheMiss, s)
		}
	default:
	}
	if f.status == 0 {
		v.setCacheStatus(cacheMiss, s)
		v.busy = f.state.busy
		return f.failure()
	}
	if f.pending != nil {
		s.TTL, s.HasTTL = f.pending.Left(time.Now()), true
	}
	v.setCacheStatus(cacheMiss, s)
	return v.stream(ctx, f)
}

// failure returns the error of a fill that produced no response.
func (f *cacheFill) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if errors.Is(f.err, errClientGone) { // the cache canceled the fill, not the client
		return errLost
	}
	return f.err
}

// stream copies the response of a fill to the client as it arrives.
func (v *requestState) stream(ctx context.Context, f *cacheFill) error {
	h := v.response.Header()
	maps.Copy(h, f.head)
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
		part, over, err := f.next(ctx)
		switch {
		case over && err != nil:
			return errLost
		case over:
			f.mu.Lock()
			maps.Copy(h, f.trailer)
			last := f.last
			f.mu.Unlock()
			v.copyRunInfo(last)
			return nil
		case err != nil:
			return v.rootCause(ctx, err)
		}
		if _, err := v.response.Write(part); err != nil {
			return errClientGone
		}
		if v.response.contentLength > v.response.sent {
			if v.response.FlushError() != nil {
				return errClientGone
			}
		}
	}
}
