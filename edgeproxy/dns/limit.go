package dns

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

// rateLimitAction is the rate limiter's decision for a query.
type rateLimitAction uint8

const (
	actionRespond  rateLimitAction = iota // respond normally
	actionTruncate                        // send a truncated response, so that the client retries over TCP
	actionDrop                            // do not respond
)

// rateLimitBuckets is the number of rate limit buckets. Networks that hash to the same bucket share its limit.
const rateLimitBuckets = 1 << 14

// responseRateLimiter implements response rate limiting for each /24 or /48 network, because attackers can spoof a
// victim's address over UDP. Every second query over the limit gets a truncated response, so that real clients in
// that network can retry over TCP. It uses a fixed amount of memory and is safe for concurrent use.
type responseRateLimiter struct {
	rate    float64
	seed    maphash.Seed
	mu      [64]sync.Mutex // striped locks for buckets
	buckets [rateLimitBuckets]tokenBucket
}

type tokenBucket struct {
	tokens        float64 // available tokens, up to one second's worth
	lastRefill    time.Time
	excessQueries uint32 // queries over the limit
}

func newResponseRateLimiter(rate int) *responseRateLimiter {
	return &responseRateLimiter{rate: float64(rate), seed: maphash.MakeSeed()}
}

func (l *responseRateLimiter) decide(from netip.Addr, now time.Time) rateLimitAction {
	p, err := from.Prefix(int(clientSubnetBits(from)))
	if err != nil {
		return actionDrop
	}
	i := maphash.Comparable(l.seed, p) % rateLimitBuckets
	mu := &l.mu[i%uint64(len(l.mu))]
	mu.Lock()
	defer mu.Unlock()
	b := &l.buckets[i]
	if b.lastRefill.IsZero() {
		b.tokens = l.rate
	} else {
		b.tokens = min(l.rate, b.tokens+l.rate*now.Sub(b.lastRefill).Seconds())
	}
	b.lastRefill = now
	if b.tokens >= 1 {
		b.tokens--
		return actionRespond
	}
	b.excessQueries++
	if b.excessQueries%2 == 0 {
		return actionTruncate
	}
	return actionDrop
}
