package edgeproxy

import (
	"fmt"
	"hash/maphash"
	"net/http"
	"net/netip"
	"net/textproto"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/sys/ratelimit"
)

// rateKeyHeaderPrefix is the prefix of rate limit keys that refer to a request header.
const rateKeyHeaderPrefix = "header:"

// rateLimitKey returns the rate limit key of a request: a hash of the configured header if present, or else of the
// client address.
func (v *requestState) rateLimitKey(l *perigee.RateLimit) uint64 {
	var h maphash.Hash
	h.SetSeed(v.proxy.rateLimiter.Seed())
	_, _ = h.WriteString(v.fn.Name) // writes to a hash never fail
	if name, ok := strings.CutPrefix(l.Key, rateKeyHeaderPrefix); ok {
		if lines := v.clientRequest.Header[textproto.CanonicalMIMEHeaderKey(name)]; len(lines) > 0 {
			for _, line := range lines {
				_ = h.WriteByte(1)
				_, _ = h.WriteString(line)
			}
			return h.Sum64()
		}
	}
	_ = h.WriteByte(0)
	a, _ := netip.ParseAddr(v.meta.clientIP) // clients without an address count as one
	network := conn.ClientOf(a).Addr().As16()
	_, _ = h.Write(network[:])
	return h.Sum64()
}

// applyRateLimit applies the function's rate limit, if any. It reports the remaining quota in the headers defined by
// draft-ietf-httpapi-ratelimit-headers.
func (v *requestState) applyRateLimit() *errorResponse {
	l := &v.fn.Live.Manifest.Limits.Rate
	if l.Requests == 0 {
		return nil
	}
	q := ratelimit.NewQuota(l)
	key := v.rateLimitKey(l)
	if v.isWebhook() {
		// Some senders never retry, so only rejected webhooks count, in a quota of their own.
		key = ^key
		if !v.proxy.rateLimiter.IsExhausted(key, q, v.startedAt) {
			v.onClientError = func() { v.proxy.rateLimiter.Take(^v.rateLimitKey(l), q, time.Now()) }
			return nil
		}
	}
	wait, left, untilFull := v.proxy.rateLimiter.Take(key, q, v.startedAt)
	v.response.rateLimitPolicyHeader = `"perigee";q=` + strconv.FormatInt(q.Burst, 10) + ";w=" + formatCeilSeconds(q.RefillTime())
	v.response.rateLimitHeader = `"perigee";r=` + strconv.FormatInt(left, 10) + ";t=" + formatCeilSeconds(untilFull)
	if wait <= 0 {
		return nil
	}
	v.receipt.Limit = LimitRate
	return &errorResponse{
		status:          http.StatusTooManyRequests,
		retryAfter:      wait,
		causeLabel:      "rate",
		message:         "Too many requests from this client.",
		responsibleRule: fmt.Sprintf("limits.rate: %d requests per %v, in bursts of up to %d", l.Requests, q.Interval*time.Duration(l.Requests), q.Burst),
		remedy:          "Wait for the time in Retry-After, and reduce your request rate.",
	}
}

// formatCeilSeconds formats d in seconds, rounded up.
func formatCeilSeconds(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}

// WebhookReceiver is implemented by a Local that verifies and stores webhooks without running the function.
type WebhookReceiver interface {
	// IsWebhook reports whether a request addresses a webhook trigger of the manifest.
	IsWebhook(*perigee.Manifest, *http.Request) bool
}

func (v *requestState) isWebhook() bool {
	receiver, ok := v.proxy.cfg.Local.(WebhookReceiver)
	return ok && receiver.IsWebhook(&v.fn.Live.Manifest, v.clientRequest)
}
