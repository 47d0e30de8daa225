package upload

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRequestRateOmitsTheStartAndFollowsTheLastDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := requestRate{start: time.Now().Add(rateWarmup)}
		r.add(1000)
		time.Sleep(rateWarmup)
		if r.perMonth() != nil {
			t.Error("there is a rate before any measurement")
		}
		for _, c := range []struct{ minutes, each int }{{5, 60}, {25 * 60, 6}} {
			for range c.minutes {
				r.add(c.each)
				time.Sleep(time.Minute)
			}
			if got, want := *r.perMonth(), int64(c.each)*int64(month/time.Minute); got != want {
				t.Errorf("%d requests a minute give %d a month, want %d", c.each, got, want)
			}
		}
	})
}
