package edgeproxy

import (
	"fmt"
	"hash/maphash"
	"net/http"
	"net/netip"
	"net/textproto"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
)

// The rate limit table holds 65,536 keys across all functions, which takes about 4 MB.
const (
	rateLimitShards    = 16
	maxKeysPerShard    = 4096
	evictionSampleSize = 8 // keys sampled for each eviction
)

// rateLimiter enforces rate limits with the generic cell rate algorithm (GCRA, ITU-T I.371). For each key it
// stores only the theoretical arrival time of the next request. A key whose time has passed is equivalent to a new
// key. It is safe for concurrent use.
type rateLimiter struct {
	seed   maphash.Seed // prevents deliberate hash collisions
	epoch  time.Time
	shards [rateLimitShards]rateLimitShard
}

type rateLimitShard struct {
	mu               sync.Mutex // guards nextArrivalByKey
	nextArrivalByKey map[uint64]time.Duration
}

func newRateLimiter() *rateLimiter {
	r := &rateLimiter{seed: maphash.MakeSeed(), epoch: time.Now()}
	for i := range r.shards {
		r.shards[i].nextArrivalByKey = map[uint64]time.Duration{}
	}
	return r
}

// rateQuota holds the GCRA parameters of a rate limit.
type rateQuota struct {
	requestInterval time.Duration // interval between requests at the sustained rate
	burst           int64
}

func newRateQuota(l *perigee.RateLimit) rateQuota {
	per, burst := time.Duration(l.Per), l.Burst
	if per == 0 {
		per = time.Second
	}
	if burst == 0 {
		burst = l.Requests
	}
	return rateQuota{max(1, per/time.Duration(l.Requests)), int64(burst)}
}

// refillTime returns how long an exhausted quota takes to refill.
func (q rateQuota) refillTime() time.Duration { return q.requestInterval * time.Duration(q.burst) }

// takeToken counts a request for a key. If the request exceeds the limit, wait is the time until the next one is
// allowed. left is the remaining burst, and untilFull is the time until the quota is fully refilled.
func (r *rateLimiter) takeToken(key uint64, q rateQuota, now time.Time) (wait time.Duration, left int64, untilFull time.Duration) {
	at := now.Sub(r.epoch)
	s := &r.shards[key%rateLimitShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	due, known := s.nextArrivalByKey[key]
	due = min(max(due, at), at+q.refillTime()) // a deploy may have made the quota smaller
	if wait = due + q.requestInterval - at - q.refillTime(); wait > 0 {
		return wait, 0, due - at
	}
	if !known && len(s.nextArrivalByKey) >= maxKeysPerShard {
		s.evict()
	}
	due += q.requestInterval
	s.nextArrivalByKey[key] = due
	return 0, int64((q.refillTime() - (due - at)) / q.requestInterval), due - at
}

// isQuotaExhausted reports whether takeToken would reject a request, without counting one.
func (r *rateLimiter) isQuotaExhausted(key uint64, q rateQuota, now time.Time) bool {
	s := &r.shards[key%rateLimitShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nextArrivalByKey[key]+q.requestInterval > now.Sub(r.epoch)+q.refillTime()
}

// evict samples some keys and drops the one closest to a full quota. An attacker with many addresses therefore cannot
// evict a key that has exhausted its quota.
func (s *rateLimitShard) evict() {
	var first uint64
	n := 0
	for key, due := range s.nextArrivalByKey {
		if n == 0 || due < s.nextArrivalByKey[first] {
			first = key
		}
		if n++; n == evictionSampleSize {
			break
		}
	}
	delete(s.nextArrivalByKey, first)
}

// rateKeyHeaderPrefix is the prefix of rate limit keys that refer to a request header.
const rateKeyHeaderPrefix = "header:"

// rateLimitKey returns the rate limit key of a request: a hash of the configured header if present, or else of the
// client address.
func (v *requestState) rateLimitKey(l *perigee.RateLimit) uint64 {
	var h maphash.Hash
	h.SetSeed(v.proxy.rateLimiter.seed)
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
	q := newRateQuota(l)
	key := v.rateLimitKey(l)
	if v.isWebhook() {
		// Some senders never retry, so only rejected webhooks count, in a quota of their own.
		key = ^key
		if !v.proxy.rateLimiter.isQuotaExhausted(key, q, v.startedAt) {
			v.onClientError = func() { v.proxy.rateLimiter.takeToken(^v.rateLimitKey(l), q, time.Now()) }
			return nil
		}
	}
	wait, left, untilFull := v.proxy.rateLimiter.takeToken(key, q, v.startedAt)
	v.response.rateLimitPolicyHeader = `"perigee";q=` + strconv.FormatInt(q.burst, 10) + ";w=" + formatCeilSeconds(q.refillTime())
	v.response.rateLimitHeader = `"perigee";r=` + strconv.FormatInt(left, 10) + ";t=" + formatCeilSeconds(untilFull)
	if wait <= 0 {
		return nil
	}
	v.receipt.Limit = LimitRate
	return &errorResponse{
		status: http.StatusTooManyRequests, retryAfter: wait, causeLabel: "rate",
		message: "Too many requests from this client.", responsibleRule: fmt.Sprintf("limits.rate: %d requests per %v, in bursts of up to %d", l.Requests, q.requestInterval*time.Duration(l.Requests), q.burst),
		remedy: "Wait for the time in Retry-After, and reduce your request rate.",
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
