package traffic

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/outcome"
	"github.com/perigee-edge/perigee/internal/ops/failures"
)

// failForAMinute records n failed requests at each gateway.
func failForAMinute(n int, trigger string, gateways ...*Service) {
	for range n {
		time.Sleep(time.Minute / time.Duration(n))
		for _, s := range gateways {
			s.cfg.Recorder.Observe(request{Function: "shop", Method: "POST", Path: "/checkout", Status: 500, Outcome: outcome.Failed, Trigger: trigger, Started: time.Now()})
		}
	}
}

func TestRoutesOfAllGatewaysAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster()
		c.desired.Functions = map[string]*perigee.Function{"shop": {Live: &perigee.Revision{}}}
		fra, _ := c.start(t, "fra-1", t.TempDir(), never)
		syd, _ := c.start(t, "syd-1", t.TempDir(), never)
		c.members = append(c.members, gossip.Member{Peer: &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "old-1"}, State: perigee.NodeAlive}})

		failForAMinute(4, "queue", fra, syd)
		if got := fra.TroubledRoutes(t.Context(), "", time.Second); len(got) > 0 {
			t.Errorf("triggers count as visitors: %v", got)
		}

		failForAMinute(4, "", fra, syd)
		got := failures.Findings(failures.Merge(fra.TroubledRoutes(t.Context(), "", time.Second)["shop"]), time.Time{})
		if len(got) != 1 || got[0].Route.Name != "POST /checkout" || got[0].Errors != 8 {
			t.Errorf("got %+v", got)
		}
	})
}

func TestRoutesObeyResidencyAndScope(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, shop := newTestCluster(), &perigee.Revision{Manifest: perigee.Manifest{Placement: perigee.Policy{Residency: []string{"eu"}}}}
		c.desired.Functions = map[string]*perigee.Function{"shop": {Live: shop}}
		fra, _ := c.start(t, "fra-1", t.TempDir(), never)
		fra.cfg.Access = func(context.Context, perigee.KeyID) (func(string) error, error) {
			return func(string) error { return errors.New("out of scope") }, nil
		}
		ask := func(key string, from perigee.Region) *symptomReport {
			report, err := fra.localSymptoms(t.Context(), url.Values{"key": {key}, "function": {"shop"}}, perigee.NodeClaims{Region: from})
			if err != nil {
				t.Fatal(err)
			}
			return report
		}
		failForAMinute(10, "", fra)

		for from, named := range map[perigee.Region]bool{"ams": true, "syd": false} {
			report := ask("", from)
			found := failures.Findings(failures.Merge(report.Routes["shop"]), time.Time{})
			if strings.Contains(fmt.Sprint(report), "checkout") != named || len(found) != 1 || !found[0].Warning {
				t.Errorf("%s got %v, and found %v", from, report, found)
			}
		}
		if report := ask("other", "ams"); strings.Contains(fmt.Sprint(report), "shop") {
			t.Errorf("a key without access got %v", report)
		}
	})
}
