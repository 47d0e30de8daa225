package dns

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

// verdict is the rate limiter's decision for a query.
type verdict uint8

const (
	full verdict = iota // respond normally
	slip                // send a truncated response, so that the client retries over TCP
	drop                // do not respond
)

// networks is the number of rate limit buckets. Networks that hash to the same bucket share its limit.
const networks = 1 << 14

// limiter implements response rate limiting for each /24 or /48 network, because attackers can spoof a victim's address
// over UDP. Every second query over the limit gets a truncated response, so that real clients in that network can retry
// over TCP. It uses a fixed amount of memory and is safe for concurrent use.
type limiter struct {
	rate    float64
	seed    maphash.Seed
	mu      [64]sync.Mutex // striped locks for buckets
	buckets [networks]bucket
}

type bucket struct {
	left float64 // available tokens, up to one second's worth
	at   time.Time
	over uint32 // queries over the limit
}

func newLimiter(rate int) *limiter { return &limiter{rate: float64(rate), seed: maphash.MakeSeed()} }

func (l *limiter) take(from netip.Addr, now time.Time) verdict {
	p, err := from.Prefix(int(scope(from)))
	if err != nil {
		return drop
	}
	i := maphash.Comparable(l.seed, p) % networks
	mu := &l.mu[i%uint64(len(l.mu))]
	mu.Lock()
	defer mu.Unlock()
	b := &l.buckets[i]
	if b.at.IsZero() {
		b.left = l.rate
	} else {
		b.left = min(l.rate, b.left+l.rate*now.Sub(b.at).Seconds())
	}
	b.at = now
	if b.left >= 1 {
		b.left--
		return full
	}
	b.over++
	if b.over%2 == 0 {
		return slip
	}
	return drop
}
