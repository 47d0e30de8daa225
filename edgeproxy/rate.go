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
	rateShards = 16
	rateKeys   = 4096 // in each shard
	rateSample = 8    // keys sampled for each eviction
)

// rates enforces rate limits with the generic cell rate algorithm (GCRA, ITU-T I.371). For each key it stores only the
// theoretical arrival time of the next request. A key whose time has passed is equivalent to a new key. It is safe for
// concurrent use.
type rates struct {
	seed   maphash.Seed // prevents deliberate hash collisions
	began  time.Time
	shards [rateShards]rateShard
}

type rateShard struct {
	mu  sync.Mutex // guards due
	due map[uint64]time.Duration
}

func newRates() *rates {
	r := &rates{seed: maphash.MakeSeed(), began: time.Now()}
	for i := range r.shards {
		r.shards[i].due = map[uint64]time.Duration{}
	}
	return r
}

// quota holds the GCRA parameters of a rate limit.
type quota struct {
	every time.Duration // interval between requests at the sustained rate
	burst int64
}

func quotaOf(l *perigee.RateLimit) quota {
	per, burst := time.Duration(l.Per), l.Burst
	if per == 0 {
		per = time.Second
	}
	if burst == 0 {
		burst = l.Requests
	}
	return quota{max(1, per/time.Duration(l.Requests)), int64(burst)}
}

// window returns how long an exhausted quota takes to refill.
func (q quota) window() time.Duration { return q.every * time.Duration(q.burst) }

// take counts a request for a key. If the request exceeds the limit, wait is the time until the next one is allowed.
// left is the remaining burst, and whole is the time until the quota is fully refilled.
func (r *rates) take(key uint64, q quota, now time.Time) (wait time.Duration, left int64, whole time.Duration) {
	at := now.Sub(r.began)
	s := &r.shards[key%rateShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	due, known := s.due[key]
	due = min(max(due, at), at+q.window()) // a deploy may have made the quota smaller
	if wait = due + q.every - at - q.window(); wait > 0 {
		return wait, 0, due - at
	}
	if !known && len(s.due) >= rateKeys {
		s.evict()
	}
	due += q.every
	s.due[key] = due
	return 0, int64((q.window() - (due - at)) / q.every), due - at
}

// exhausted reports whether take would reject a request, without counting one.
func (r *rates) exhausted(key uint64, q quota, now time.Time) bool {
	s := &r.shards[key%rateShards]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.due[key]+q.every > now.Sub(r.began)+q.window()
}

// evict samples some keys and drops the one closest to a full quota. An attacker with many addresses therefore cannot
// evict a key that has exhausted its quota.
func (s *rateShard) evict() {
	var first uint64
	n := 0
	for key, due := range s.due {
		if n == 0 || due < s.due[first] {
			first = key
		}
		if n++; n == rateSample {
			break
		}
	}
	delete(s.due, first)
}

// rateKeyHeader is the prefix of rate limit keys that refer to a request header.
const rateKeyHeader = "header:"

// rateKey returns the rate limit key of a request: a hash of the configured header if present, or else of the client
// address.
func (v *requestState) rateKey(l *perigee.RateLimit) uint64 {
	var h maphash.Hash
	h.SetSeed(v.proxy.rates.seed)
	_, _ = h.WriteString(v.fn.Name) // writes to a hash never fail
	if name, ok := strings.CutPrefix(l.Key, rateKeyHeader); ok {
		if lines := v.in.Header[textproto.CanonicalMIMEHeaderKey(name)]; len(lines) > 0 {
			for _, line := range lines {
				_ = h.WriteByte(1)
				_, _ = h.WriteString(line)
			}
			return h.Sum64()
		}
	}
	_ = h.WriteByte(0)
	a, _ := netip.ParseAddr(v.facts.client) // clients without an address count as one
	network := conn.ClientOf(a).Addr().As16()
	_, _ = h.Write(network[:])
	return h.Sum64()
}

// limitRate applies the function's rate limit, if any. It reports the remaining quota in the headers defined by
// draft-ietf-httpapi-ratelimit-headers.
func (v *requestState) limitRate() *problem {
	l := &v.fn.Live.Manifest.Limits.Rate
	if l.Requests == 0 {
		return nil
	}
	q := quotaOf(l)
	key := v.rateKey(l)
	if v.isWebhook() {
		// Some senders never retry, so only rejected webhooks count, in a quota of their own.
		key = ^key
		if !v.proxy.rates.exhausted(key, q, v.began) {
			v.rejected = func() { v.proxy.rates.take(^v.rateKey(l), q, time.Now()) }
			return nil
		}
	}
	wait, left, whole := v.proxy.rates.take(key, q, v.began)
	v.response.ratePolicy = `"perigee";q=` + strconv.FormatInt(q.burst, 10) + ";w=" + wholeSeconds(q.window())
	v.response.rate = `"perigee";r=` + strconv.FormatInt(left, 10) + ";t=" + wholeSeconds(whole)
	if wait <= 0 {
		return nil
	}
	v.receipt.Limit = LimitRate
	return &problem{
		status: http.StatusTooManyRequests, after: wait, cause: "rate",
		what: "Too many requests from this client.", rule: fmt.Sprintf("limits.rate: %d per %v, %d at once", l.Requests, q.every*time.Duration(l.Requests), q.burst),
		hint: "Wait for the time in Retry-After, and reduce your request rate.",
	}
}

// wholeSeconds formats d in seconds, rounded up.
func wholeSeconds(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}

// WebhookReceiver is implemented by a Local that verifies and stores webhooks without running the function.
type WebhookReceiver interface {
	// IsWebhook reports whether a request addresses a webhook trigger of the manifest.
	IsWebhook(*perigee.Manifest, *http.Request) bool
}

func (v *requestState) isWebhook() bool {
	receiver, ok := v.proxy.cfg.Local.(WebhookReceiver)
	return ok && receiver.IsWebhook(&v.fn.Live.Manifest, v.in)
}
