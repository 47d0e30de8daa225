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
	soonest = time.Minute
	latest  = 24 * time.Hour
)

// Later is an error from a CA that includes a retry time, typically because of a rate limit.
type Later struct {
	At  time.Time // when to retry; at most a day ahead
	Err error
}

func (e *Later) Error() string {
	return fmt.Sprintf("%v (the CA asks not to retry before %s)", e.Err, e.At.UTC().Format(time.DateTime+" MST"))
}

func (e *Later) Unwrap() error { return e.Err }

// clampRetryTime limits at to between soonest and latest from now.
func clampRetryTime(at, now time.Time) time.Time {
	return now.Add(min(max(at.Sub(now), soonest), latest))
}

// retryHint holds the last Retry-After time received during an order.
type retryHint struct{ at time.Time }

type retryHintKey struct{}

func withRetryHint(ctx context.Context) (context.Context, *retryHint) {
	p := &retryHint{}
	return context.WithValue(ctx, retryHintKey{}, p), p
}

// wrap wraps err in a *Later if the CA sent a retry time.
func (p *retryHint) wrap(err error) error {
	if err == nil || p.at.IsZero() {
		return err
	}
	return &Later{p.at, err}
}

// retryAfterTransport captures the Retry-After header of error responses, which the ACME library discards.
type retryAfterTransport struct{ http.RoundTripper }

func (l retryAfterTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.RoundTripper.RoundTrip(r)
	if p, ok := r.Context().Value(retryHintKey{}).(*retryHint); ok && err == nil && resp.StatusCode >= 400 {
		now := time.Now()
		if said := resp.Header.Get("Retry-After"); said == "" {
			p.at = time.Time{}
		} else if seconds, err := strconv.ParseUint(said, 10, 31); err == nil {
			p.at = clampRetryTime(now.Add(time.Duration(seconds)*time.Second), now)
		} else if at, err := http.ParseTime(said); err == nil {
			p.at = clampRetryTime(at, now)
		}
	}
	return resp, err
}
