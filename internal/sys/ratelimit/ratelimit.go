// Package ratelimit counts requests by key in a table of bounded size. It starts no goroutines.
package ratelimit

import (
	"hash/maphash"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// The rate limit table holds 65,536 keys across all functions, which takes about 4 MB.
const (
	shardCount         = 16
	maxKeysPerShard    = 4096
	evictionSampleSize = 8 // keys sampled for each eviction
)

// Limiter enforces rate limits with the generic cell rate algorithm (GCRA, ITU-T I.371). For each key it
// stores only the theoretical arrival time of the next request. A key whose time has passed is equivalent to a new
// key. It is safe for concurrent use.
type Limiter struct {
	seed   maphash.Seed // prevents deliberate hash collisions
	epoch  time.Time
	shards [shardCount]shard
}

type shard struct {
	mu               sync.Mutex // guards nextArrivalByKey
	nextArrivalByKey map[uint64]time.Duration
}

// New returns an empty Limiter.
func New() *Limiter {
	r := &Limiter{seed: maphash.MakeSeed(), epoch: time.Now()}
	for i := range r.shards {
		r.shards[i].nextArrivalByKey = map[uint64]time.Duration{}
	}
	return r
}

// Seed returns the seed with which callers hash their keys.
func (r *Limiter) Seed() maphash.Seed { return r.seed }

// Quota holds the GCRA parameters of a rate limit.
type Quota struct {
	Interval time.Duration // interval between requests at the sustained rate
	Burst    int64
}

// NewQuota applies the defaults of a limit, whose Requests must be positive.
func NewQuota(l *perigee.RateLimit) Quota {
	per, burst := time.Duration(l.Per), l.Burst
	if per == 0 {
		per = time.Second
	}
	if burst == 0 {
		burst = l.Requests
	}
	return Quota{max(1, per/time.Duration(l.Requests)), int64(burst)}
}

// RefillTime returns how long an exhausted quota takes to refill.
func (q Quota) RefillTime() time.Duration { return q.Interval * time.Duration(q.Burst) }

// Take counts a request for a key. If the request exceeds the limit, wait is the time until the next one is
// allowed. left is the remaining burst, and untilFull is the time until the quota is fully refilled.
func (r *Limiter) Take(key uint64, q Quota, now time.Time) (wait time.Duration, left int64, untilFull time.Duration) {
	at := now.Sub(r.epoch)
	s := &r.shards[key%shardCount]
	s.mu.Lock()
	defer s.mu.Unlock()
	due, known := s.nextArrivalByKey[key]
	due = min(max(due, at), at+q.RefillTime()) // a deploy may have made the quota smaller
	if wait = due + q.Interval - at - q.RefillTime(); wait > 0 {
		return wait, 0, due - at
	}
	if !known && len(s.nextArrivalByKey) >= maxKeysPerShard {
		s.evict()
	}
	due += q.Interval
	s.nextArrivalByKey[key] = due
	return 0, int64((q.RefillTime() - (due - at)) / q.Interval), due - at
}

// IsExhausted reports whether Take would reject a request, without counting one.
func (r *Limiter) IsExhausted(key uint64, q Quota, now time.Time) bool {
	s := &r.shards[key%shardCount]
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nextArrivalByKey[key]+q.Interval > now.Sub(r.epoch)+q.RefillTime()
}

// evict samples some keys and drops the one closest to a full quota. An attacker with many addresses therefore cannot
// evict a key that has exhausted its quota.
func (s *shard) evict() {
	var first uint64
	n := 0
	for key, due := range s.nextArrivalByKey {
		if n == 0 || due < s.nextArrivalByKey[first] {
			first = key
		}
		n++
		if n == evictionSampleSize {
			break
		}
	}
	delete(s.nextArrivalByKey, first)
}
