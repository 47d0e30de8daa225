package acme

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

// Bounds for a CA's Retry-After. The minimum prevents a busy loop if the CA asks for an immediate retry.
const (
	minRetryAfter = time.Minute
	maxRetryAfter = 24 * time.Hour
)

// RetryAfterError is an error from a CA that includes a retry time, typically because of a rate limit.
type RetryAfterError struct {
	At  time.Time // when to retry; at most a day ahead
	Err error
}

func (e *RetryAfterError) Error() string {
	return fmt.Sprintf("%v (the CA asks not to retry before %s)", e.Err, e.At.UTC().Format(time.DateTime+" MST"))
}

func (e *RetryAfterError) Unwrap() error { return e.Err }

// clampRetryTime clamps a retry time to between minRetryAfter and maxRetryAfter from now.
func clampRetryTime(at, now time.Time) time.Time {
	return now.Add(min(max(at.Sub(now), minRetryAfter), maxRetryAfter))
}

// retryAfterRecorder holds the last Retry-After time received during an order.
type retryAfterRecorder struct{ retryAt time.Time }

type retryAfterKey struct{}

func withRetryAfterRecorder(ctx context.Context) (context.Context, *retryAfterRecorder) {
	p := &retryAfterRecorder{}
	return context.WithValue(ctx, retryAfterKey{}, p), p
}

// wrap wraps err in a *RetryAfterError if the CA sent a retry time.
func (p *retryAfterRecorder) wrap(err error) error {
	if err == nil || p.retryAt.IsZero() {
		return err
	}
	return &RetryAfterError{p.retryAt, err}
}

// retryAfterTransport captures the Retry-After header of error responses, which the ACME library discards.
type retryAfterTransport struct{ http.RoundTripper }

func (l retryAfterTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if p, ok := r.Context().Value(retryAfterKey{}).(*retryAfterRecorder); ok && err == nil && resp.StatusCode >= 400 {
		now := time.Now()
		if value := resp.Header.Get("Retry-After"); value == "" {
			p.retryAt = time.Time{}
		} else if seconds, err := strconv.ParseUint(value, 10, 31); err == nil {
			p.retryAt = clampRetryTime(now.Add(time.Duration(seconds)*time.Second), now)
		} else if at, err := http.ParseTime(value); err == nil {
			p.retryAt = clampRetryTime(at, now)
		}
	}
	return resp, err
}
