package clustertime

import (
	"testing"
	"time"
)

func TestMajorityDecides(t *testing.T) {
	const h = time.Hour
	for name, c := range map[string]struct {
		offsets    []time.Duration
		verdict    Verdict
		correction time.Duration
	}{
		"no sample":         {nil, Uncompared, 0},
		"two agree":         {[]time.Duration{Tolerance}, Trusted, 0},
		"two differ":        {[]time.Duration{Tolerance + 1}, Disputed, 0},
		"a peer is wrong":   {[]time.Duration{h, 0}, Trusted, 0},
		"ahead of two":      {[]time.Duration{-h, -h}, Outvoted, -h},
		"behind three":      {[]time.Duration{h, h, h}, Outvoted, h},
		"two against two":   {[]time.Duration{0, h, h}, Disputed, 0},
		"all three differ":  {[]time.Duration{-h, h}, Disputed, 0},
		"two against three": {[]time.Duration{0, h, h, h}, Outvoted, h},
	} {
		if v, correction := Judge(c.offsets); v != c.verdict || correction != c.correction {
			t.Errorf("%s: got %v and %v, want %v and %v", name, v, correction, c.verdict, c.correction)
		}
	}
}

func TestJumpEndsVerdict(t *testing.T) {
	var c Clock
	if c.Trusted() {
		t.Error("a new clock is trusted")
	}
	for _, v := range []Verdict{Trusted, Outvoted} {
		for _, jump := range []time.Duration{time.Hour, -time.Hour} {
			c.Set(v, 48*time.Hour, time.Now())
			if got, _ := c.Verdict(); got != v || time.Until(c.Now()) < 47*time.Hour {
				t.Errorf("after setting %v: %v at %v", v, got, c.Now())
			}
			j := c.latest.Load()
			j.wall = j.wall.Add(-jump)
			if got, _ := c.Verdict(); got != Uncompared || time.Until(c.Now()) > 0 {
				t.Errorf("after a jump of %v: %v at %v", jump, got, c.Now())
			}
		}
	}
}
