package edgeproxy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
)

// A peer that already knows the new placement rules refuses the request. The gateway learns them a moment later, and
// follows them instead of failing.
func TestGatewayReroutesWithUpdatedPlacementAfterPeerRefusal(t *testing.T) {
	pin := func(place string) func(*perigee.Manifest) {
		return func(m *perigee.Manifest) { m.Placement = perigee.Policy{Pin: []string{place}} }
	}
	for _, c := range []struct {
		name   string
		refuse perigee.RefuseCode
		news   func(*perigee.Manifest) // nil = no update arrives
		want   string
		tried  string
	}{
		{"moved", perigee.RefusedNotAllowed, pin("fra"), "200 from fra ", "[lhr-1 fra-1]"},
		{"moved to where nobody is", perigee.RefusedNotAllowed, pin("nrt"), `503 pin = ["nrt"]`, "[lhr-1]"},
		{"moved, and this node may not see the request any more", perigee.RefusedNotAllowed, func(m *perigee.Manifest) { m.Placement = perigee.Policy{Residency: []string{"eu"}} }, `308 residency = ["eu"]`, "[lhr-1]"},
		{"no news", perigee.RefusedNotAllowed, nil, `503 pin = ["lhr"]`, "[lhr-1]"},
		{"not here", perigee.RefusedNotHere, pin("fra"), `503 pin = ["lhr"]`, "[lhr-1]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := near()
			w.change(pin("lhr"))
			h := newHops().on("fra-1", answers("from fra "))
			h.on("lhr-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
				if c.news != nil {
					w.change(c.news)
				}
				return refuses("lhr-1", c.refuse)(r)
			})
			spans := &spanLog{}
			rec, _ := send(newProxy(t, w, "wdc-1", failing(nil), h, func(c *Config) { c.Spans, c.TraceSample = spans, 1 }), request("GET", "/said", nil))
			status, text, _ := strings.Cut(c.want, " ")
			if fmt.Sprint(rec.Code) != status || !strings.Contains(rec.Body.String(), text) {
				t.Errorf("%d, want %s\n%s", rec.Code, c.want, rec.Body)
			}
			equal(t, "tried", fmt.Sprint(h.tried()), c.tried)
			equal(t, "what was asked for is told", strings.Contains(fmt.Sprint(spans.all), "/said"), !strings.Contains(c.name, "may not see"))
		})
	}
}

// A placement change can reach a gateway before the status in which the new replica announces its copy.
func TestGatewayWaitsForNewReplicaOnlyAfterRecentPlacementChange(t *testing.T) {
	for _, c := range []struct {
		name              string
		changed, announce time.Duration // the age of the change, and the delay of the replica's status
		want              int
	}{
		{"recent change", time.Second, 100 * time.Millisecond, http.StatusOK},
		{"the status comes too late", time.Second, 2 * viewUpdateTimeout, http.StatusServiceUnavailable},
		{"old change", time.Hour, 100 * time.Millisecond, http.StatusServiceUnavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := near("", ":absent")
				w.change(func(m *perigee.Manifest) { m.Placement = perigee.Policy{Pin: []string{"fra"}} })
				w.view.Load().Desired.Functions["hello"].Timeline = []perigee.Deployment{{At: time.Now().Add(-c.changed)}}
				defer time.AfterFunc(c.announce, func() {
					w.changeNode("fra-1", func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{testRev: perigee.Warm} })
				}).Stop()
				p := newProxy(t, w, "wdc-1", failing(nil), newHops().on("fra-1", answers("from fra ")))
				rec, _ := send(p, request("GET", "/", nil))
				equal(t, "status", rec.Code, c.want)
			})
		})
	}
}

// A placement change can reach a gateway before it reaches the new replica, which still rejects requests.
func TestGatewayRetriesReplicaThatLearnsOfPlacementChangeLater(t *testing.T) {
	for _, c := range []struct {
		name         string
		changed, lag time.Duration // the age of the change, and how much longer the replica takes to receive it
		want         int
	}{
		{"recent change", 0, 100 * time.Millisecond, http.StatusOK},
		{"slow replica", 0, 2500 * time.Millisecond, http.StatusOK},
		{"the change never arrives", 0, time.Hour, http.StatusServiceUnavailable},
		{"old change", time.Hour, 100 * time.Millisecond, http.StatusServiceUnavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := near()
				w.change(func(m *perigee.Manifest) { m.Placement = perigee.Policy{Pin: []string{"fra"}} })
				w.view.Load().Desired.Functions["hello"].Timeline = []perigee.Deployment{{At: time.Now().Add(-c.changed)}}
				informed := time.Now().Add(c.lag)
				h := newHops().on("fra-1", func(r *http.Request) (*http.Response, perigee.Load, error) {
					if time.Now().Before(informed) {
						return refuses("fra-1", perigee.RefusedNotAllowed)(r)
					}
					return answers("from fra ")(r)
				})
				rec, _ := send(newProxy(t, w, "wdc-1", failing(nil), h), request("GET", "/", nil))
				equal(t, "status", rec.Code, c.want)
			})
		})
	}
}

func TestRequestWaitsForAReplicaThatIsStillStarting(t *testing.T) {
	for loading, want := range map[time.Duration]int{3 * time.Second: http.StatusOK, time.Hour: http.StatusServiceUnavailable} {
		synctest.Test(t, func(t *testing.T) {
			w := near("", ":absent")
			w.change(func(m *perigee.Manifest) { m.Placement = perigee.Policy{Pin: []string{"fra"}} })
			defer time.AfterFunc(loading, func() {
				w.changeNode("fra-1", func(p *perigee.Peer) { p.Revisions = map[perigee.RevisionID]perigee.Warmth{testRev: perigee.Warm} })
			}).Stop()

			p := newProxy(t, w, "wdc-1", failing(nil), newHops().on("fra-1", answers("from fra ")), func(c *Config) {
				c.ExpectsReplica = func(_ *perigee.View, function string) bool { return function == "hello" }
			})
			rec, _ := send(p, request("GET", "/", nil))
			equal(t, "status", rec.Code, want)
		})
	}
}
