package edgeproxy

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/edgeproxy/conn"
	"github.com/perigee-edge/perigee/internal/sys/ratelimit"
)

// A client can try ten wrong passwords at once, and ten in each minute.
const (
	guessBurst    = 10
	guessInterval = 6 * time.Second
)

// guessLimiter limits the wrong passwords of each client. It has its own tables, because the longer periods of limits.rate
// would displace its keys.
type guessLimiter struct {
	mu      sync.Mutex // makes allow atomic, so that parallel requests gain no guesses
	clients *ratelimit.Limiter
	counted *ratelimit.Limiter // the guesses of the last minute
}

// guessKey names the secret's owner, because previews that share a password must also share its limit.
type guessKey struct {
	owner  string
	client netip.Prefix
	guess  string // empty in guessLimiter.clients
}

func newGuessLimiter() *guessLimiter {
	return &guessLimiter{clients: ratelimit.New(), counted: ratelimit.New()}
}

// allow reports whether a client may learn the result of a guess, and counts a wrong one. Above the limit, a correct guess is
// refused too, or the limit would stop nobody.
func (l *guessLimiter) allow(owner string, client netip.Addr, guess string, correct bool, now time.Time) bool {
	key := guessKey{owner: owner, client: conn.ClientOf(client)}
	clientHash := maphash.Comparable(l.clients.Seed(), key)
	quota := ratelimit.Quota{Interval: guessInterval, Burst: guessBurst}

	key.guess = guess
	guessHash := maphash.Comparable(l.counted.Seed(), key)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.clients.IsExhausted(clientHash, quota, now) {
		return false
	}
	if correct {
		return true
	}

	// After a change of the password, an open page repeats the old one in every request. That must not lock its office out.
	if wait, _, _ := l.counted.Take(guessHash, ratelimit.Quota{Interval: time.Minute, Burst: 1}, now); wait <= 0 {
		l.clients.Take(clientHash, quota, now)
	}
	return true
}
