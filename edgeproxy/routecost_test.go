package edgeproxy

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func TestRouteWithOneQueryMakesNoDetour(t *testing.T) {
	const atPrimary, inWashington, inSydney, atGateway = 200, 201, 202, 204
	for name, tt := range map[string]struct {
		sydney []string
		want   int
	}{
		"replica at the gateway": {[]string{"syd-1"}, atGateway},
		"replica in its region":  {[]string{"syd-1:absent", "syd-2"}, inSydney},
		"no replica nearby":      {[]string{"syd-1:absent"}, atPrimary},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(append(tt.sydney, "fra-1", "wdc-1")...)
				w.setPrimary("fra-1")
				profile := placement.Profile{Routes: []placement.RouteProfile{{
					Name: "GET /", Trips: []placement.RoundTrips{{To: []string{placement.OwnState}, Count: 1}},
				}}}
				costs := profile.Costs(w.view.Load().Desired.Functions["hello"], w.view.Load())
				hops := newHops().
					on("fra-1", respondsAfter(250*time.Millisecond, atPrimary)).
					on("wdc-1", respondsAfter(305*time.Millisecond, inWashington)).
					on("syd-2", respondsAfter(250*time.Millisecond, inSydney))
				local := localAfter(func(*http.Request) time.Duration { return 250 * time.Millisecond })
				p := newProxy(t, w, "syd-1", local, hops, withoutLog, func(cfg *Config) {
					cfg.ClassCost = func(*perigee.Function, string, string, placement.RouteClass) *placement.RouteCost { return &costs[0] }
				})
				if got := sendFor(p, time.Minute, nil); len(got) != 1 || got[tt.want] == 0 {
					t.Errorf("statuses = %v, want only %d", got, tt.want)
				}
			})
		})
	}
}
