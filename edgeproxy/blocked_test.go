package edgeproxy

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

func TestNoRequestGoesToABlockedNodeWhileAnotherServes(t *testing.T) {
	const database, inFrankfurt, atGateway = "host:db.example.com:5432", 200, 204
	for name, tt := range map[string]struct {
		frankfurt  string
		queries    float64
		writeLocks float64
		forbid     []string
		want       int
	}{
		"one query":          {frankfurt: "fra-1", queries: 1, want: inFrankfurt},
		"trials":             {frankfurt: "fra-1", queries: 5, want: inFrankfurt},
		"write transactions": {frankfurt: "fra-1", queries: 1, writeLocks: 1, want: inFrankfurt},
		"no other replica":   {frankfurt: "fra-1:absent", queries: 1, want: inFrankfurt},
		"no other node":      {frankfurt: "fra-1", queries: 1, forbid: []string{"fra"}, want: atGateway},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld("syd-1", tt.frankfurt)
				w.setPrimary("syd-1")
				w.change(func(m *perigee.Manifest) { m.Placement.Forbid = tt.forbid })
				profile := placement.Profile{
					Routes: []placement.RouteProfile{{
						Name: "GET /", WriteLocks: tt.writeLocks, Trips: []placement.RoundTrips{{To: []string{database}, Count: tt.queries}},
					}},
					Blocked: map[string][]perigee.NodeID{database: {"syd-1"}},
				}
				fn := w.view.Load().Desired.Functions["hello"]
				costs := profile.Costs(fn, w.view.Load())
				local := localAfter(func(*http.Request) time.Duration { return time.Millisecond })
				p := newProxy(t, w, "syd-1", local, newHops().on("fra-1", respondsAfter(time.Second, inFrankfurt)), withoutLog, func(cfg *Config) {
					cfg.ClassCost = func(*perigee.Function, string, string, placement.RouteClass) *placement.RouteCost { return &costs[0] }
				})

				if got := sendFor(p, 3*time.Minute, nil); len(got) != 1 || got[tt.want] == 0 {
					t.Errorf("statuses = %v, want only %d", got, tt.want)
				}
				report, _ := p.ExplainHTTP(fn, "", SteeringOptions{}, request("GET", "/", nil))
				equal(t, "explain names Frankfurt", report.Candidates[0].Node == "fra-1", tt.want == inFrankfurt)
				equal(t, "explain says why", strings.Contains(strings.Join(report.Notes, " "), "syd-1 cannot connect"), true)
			})
		})
	}
}
