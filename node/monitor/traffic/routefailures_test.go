package traffic

import (
	"fmt"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

func failedRequest(function, path string, at time.Time) *FinishedRequest {
	return &FinishedRequest{Function: function, Method: "GET", Path: path, Outcome: reqctx.Failed, Status: 500, Ended: at}
}

func TestRoutesAreBounded(t *testing.T) {
	routes, now := Routes{}, time.Unix(1e9, 0)
	for function := range 50 {
		for i := range 1000 {
			routes.Add(failedRequest(fmt.Sprint(function), fmt.Sprintf("/a%d/b%d", i/50, i%50), now))
		}
	}
	if n := len(routes["0"].byName); n != maxRoutesPerFunction {
		t.Errorf("the first function has %d routes", n)
	}

	routes.Prune(now)
	total := 0
	for _, f := range routes {
		total += len(f.byName)
	}
	if total > maxRoutes || routes.Symptoms("0", now) != 1000 {
		t.Errorf("%d routes, and %d of 1000 symptoms", total, routes.Symptoms("0", now))
	}
}

func TestFindingNeedsLastingErrorsSinceTheLastChange(t *testing.T) {
	start := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		errors           int
		interval, change time.Duration
		want             int
	}{
		"enough":           {MinErrors, 10 * time.Second, 0, 1},
		"too few":          {MinErrors - 1, 10 * time.Second, 0, 0},
		"a burst":          {100, 100 * time.Millisecond, 0, 0},
		"a useless change": {MinErrors, 10 * time.Second, time.Minute, 1},
		"a fix":            {MinErrors, 10 * time.Second, 71 * time.Second, 0},
		"a clock set back": {MinErrors, -time.Hour, -24 * time.Hour, 0},
	} {
		routes, now := Routes{}, start
		for range c.errors {
			now = now.Add(c.interval)
			routes.Add(failedRequest("shop", "/pay", now))
			for range 30 {
				routes.Add(&FinishedRequest{Function: "shop", Method: "GET", Path: "/help/about", Status: 200, Ended: now})
			}
		}
		if got := Findings(routes.Counts("shop", now), start.Add(c.change)); len(got) != c.want {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
