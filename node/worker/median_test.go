package worker

import (
	"math/rand/v2"
	"testing"
	"time"
)

// The estimate follows the median up and down within a few dozen requests, and a heavy tail does not move it.
func TestServiceTimeEstimateFollowsMedianAndIgnoresOutliers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var s medianDuration
	check := func(what string, n int, draw func() time.Duration, want time.Duration) {
		t.Helper()
		sum := 0.0
		for i := range n {
			s.add(draw(), time.Now())
			if i >= n/2 {
				sum += float64(s.micros.Load())
			}
		}
		got := time.Duration(sum/float64(n-n/2)) * time.Microsecond
		if got < want*7/10 || got > want*13/10 {
			t.Errorf("%s: %v, want about %v", what, got, want)
		}
	}
	check("fixed", 1, func() time.Duration { return 5 * time.Millisecond }, 5*time.Millisecond)
	check("slower", 200, func() time.Duration { return 50 * time.Millisecond }, 50*time.Millisecond)
	check("exponential", 2000, func() time.Duration { return time.Duration(r.ExpFloat64() * float64(20*time.Millisecond)) }, 13860*time.Microsecond)
	check("one of twenty takes seconds", 2000, func() time.Duration {
		if r.IntN(20) == 0 {
			return 3 * time.Second
		}
		return 4*time.Millisecond + time.Duration(r.IntN(2000))*time.Microsecond
	}, 5100*time.Microsecond)
	check("nothing", 300, func() time.Duration { return 0 }, time.Microsecond)
}

func TestMedianServiceTimeResetsAfterIdlePeriod(t *testing.T) {
	var s medianDuration
	now := time.Now()
	s.add(800*time.Millisecond, now)
	now = now.Add(2 * maxMedianAge)
	if got := s.get(now); got != 0 {
		t.Errorf("an expired median is %d µs, want 0", got)
	}
	if s.add(5*time.Millisecond, now); s.get(now) != 5000 {
		t.Errorf("the median after a pause is %d µs, want 5000", s.get(now))
	}
}
