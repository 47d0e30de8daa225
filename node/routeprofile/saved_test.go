package routeprofile

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
)

func TestQuietRouteStaysBesideItsData(t *testing.T) {
	for name, event := range map[string]func(*world){
		"idleness": func(*world) { time.Sleep(time.Hour) },
		"deploy":   func(w *world) { w.deploy("two", perigee.Policy{}) },
		"new collector": func(w *world) {
			s := w.services[collectorOf(w.currentView(), "shop")]
			s.mu.Lock()
			defer s.mu.Unlock()
			clear(s.collectors)
		},
		"restart of all nodes": func(w *world) {
			w.stop()
			w.start()
		},
	} {
		simulate(t, perigee.Policy{}, func(w *world) {
			for i := range 8 {
				if i == 4 {
					event(w)
				}
				id := w.fastest()
				if i >= 3 && id != fra {
					w.t.Errorf("%s: request %d runs on %s", name, i+1, id)
				}
				w.services[id].Record("shop", request(http.MethodPost, "/checkout", "syd", map[string]int{database: 5}), nil)
				time.Sleep(dormantAfter + time.Minute)
			}
			w.traffic(30*time.Second, 0, syd) // what was kept can still be corrected
		})
	}
}

func TestSavedNamesLeaveWithTheResidency(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		hasNames := func(id perigee.NodeID) bool {
			content, _ := os.ReadFile(w.services[id].cfg.File)
			return strings.Contains(string(content), "checkout")
		}
		w.traffic(saveInterval+5*time.Second, 5, fra)
		w.deploy("one", perigee.Policy{Residency: []string{"syd", "wdc"}})
		time.Sleep(2 * tickInterval)
		if hasNames(fra) || !hasNames(wdc) {
			w.t.Errorf("saved outside: %v, inside: %v", hasNames(fra), hasNames(wdc))
		}
		w.stop()
		w.deploy("one", perigee.Policy{Residency: []string{"syd"}})
		w.start()
		if hasNames(wdc) {
			w.t.Error("a node that was excluded while it was down keeps the names")
		}
	})
}

func TestDamagedFileIsIgnored(t *testing.T) {
	simulate(t, perigee.Policy{}, func(w *world) {
		w.stop()
		for id, content := range map[perigee.NodeID]string{syd: `{"shop":{"prof`, fra: `{"shop":{}}`} {
			if err := os.WriteFile(w.services[id].cfg.File, []byte(content), 0o600); err != nil {
				w.t.Fatal(err)
			}
		}
		w.start()
		w.traffic(10*time.Second, 5, fra)
	})
}
