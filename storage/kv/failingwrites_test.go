package kv

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestFailingWritesAreReportedButFailedConditionsAreNot(t *testing.T) {
	simulate(t, smallestClusters[perigee.GuaranteeSingle], func(w *world) {
		s := w.service("fra-1")
		for range 4 {
			w.want("fra-1", "PUT", key, "two", 412, "", "If-None-Match", "*")
			time.Sleep(5 * time.Second)
		}
		if got := s.groups.WriteOutcomes().Failing(time.Now()); got != nil {
			w.t.Errorf("after failed conditions: %+v", got)
		}

		w.setFull("fra-1", true)
		for range 4 {
			w.want("fra-1", "PUT", key, "two", 507, "no room")
			_ = s.Post(w.t.Context(), function, []*store.Entry{{Key: "mail/1"}})
			time.Sleep(5 * time.Second)
		}
		got := s.groups.WriteOutcomes().Failing(time.Now())
		if len(got) != 2 || got[0].Name != "cart" || got[1].Kind != "queues" || !strings.Contains(got[0].Cause, "no room") {
			w.t.Errorf("with a full disk: %+v", got)
		}
	})
}
