package ratelimit

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

// With a fake clock, the limiter allows a burst, then one request per interval, and a full burst again after a pause.
func TestRateLimiterAllowsBurstThenRefills(t *testing.T) {
	r := New()
	q := NewQuota(&perigee.RateLimit{Requests: 10, Burst: 3}) // one request per 100 ms
	at := r.epoch
	for i, c := range []struct {
		after       time.Duration
		wait, whole time.Duration
		left        int64
	}{
		{0, 0, 100 * time.Millisecond, 2},
		{0, 0, 200 * time.Millisecond, 1},
		{0, 0, 300 * time.Millisecond, 0},
		{0, 100 * time.Millisecond, 300 * time.Millisecond, 0},
		{99 * time.Millisecond, time.Millisecond, 201 * time.Millisecond, 0},
		{time.Millisecond, 0, 300 * time.Millisecond, 0},
		{time.Millisecond, 99 * time.Millisecond, 299 * time.Millisecond, 0},
		{time.Hour, 0, 100 * time.Millisecond, 2},
	} {
		at = at.Add(c.after)
		wait, left, whole := r.Take(7, q, at)
		if wait != c.wait || left != c.left || whole != c.whole {
			t.Errorf("request %d: wait %v, %d left, whole in %v; want %v, %d, %v", i, wait, left, whole, c.wait, c.left, c.whole)
		}
		if i == 3 {
			if wait, _, _ := r.Take(8, q, at); wait > 0 {
				t.Error("another key has to wait")
			}
		}
	}
	smaller := NewQuota(&perigee.RateLimit{Requests: 1, Per: perigee.Duration(time.Second), Burst: 1})
	for range 30 {
		r.Take(9, NewQuota(&perigee.RateLimit{Requests: 60, Per: perigee.Duration(time.Hour)}), at)
	}
	wait, _, _ := r.Take(9, smaller, at)
	equal(t, "after a deploy of a smaller quota", wait, time.Second)
	equal(t, "by default a second, and as many at once", NewQuota(&perigee.RateLimit{Requests: 5}), Quota{200 * time.Millisecond, 5})
}

// A flood of keys must neither grow the table nor evict a key that has used up its quota.
func TestRateLimiterTableIsBounded(t *testing.T) {
	r := New()
	q := NewQuota(&perigee.RateLimit{Requests: 10})
	for range 10 {
		r.Take(0, q, r.epoch)
	}
	for key := uint64(shardCount); key < 3*shardCount*maxKeysPerShard; key += shardCount { // all keys are in one shard
		r.Take(key, q, r.epoch)
	}
	equal(t, "keys", len(r.shards[0].nextArrivalByKey), maxKeysPerShard)
	if wait, _, _ := r.Take(0, q, r.epoch); wait == 0 {
		t.Error("a flood of keys has cleared the one that was used up")
	}
}

func TestRateLimiterIsExactUnderConcurrency(t *testing.T) {
	r := New()
	q := NewQuota(&perigee.RateLimit{Requests: 1, Per: perigee.Duration(time.Hour), Burst: 50})
	var passed atomic.Int64
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 100 {
				if wait, _, _ := r.Take(1, q, r.epoch); wait == 0 {
					passed.Add(1)
				}
			}
		})
	}
	wg.Wait()
	equal(t, "requests of 800", passed.Load(), 50)
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
