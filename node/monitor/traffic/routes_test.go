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
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// failForAMinute records n failed requests at each gateway.
func failForAMinute(n int, trigger string, gateways ...*Service) {
	for range n {
		time.Sleep(time.Minute / time.Duration(n))
		for _, s := range gateways {
			s.cfg.Recorder.Observe(request{Function: "shop", Method: "POST", Path: "/checkout", Status: 500, Outcome: reqctx.Failed, Trigger: trigger, Started: time.Now()})
			for range 30 {
				s.cfg.Recorder.Observe(request{Function: "shop", Method: "GET", Path: "/", Status: 200, Trigger: trigger, Started: time.Now()})
			}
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
		if got := fra.Survey(t.Context(), "", time.Second).Routes; len(got) > 0 {
			t.Errorf("triggers count as visitors: %v", got)
		}

		failForAMinute(4, "", fra, syd)
		got := Findings(MergeFindings(fra.Survey(t.Context(), "", time.Second).Routes["shop"]), time.Time{})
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
			found := Findings(MergeFindings(report.Routes["shop"]), time.Time{})
			if strings.Contains(fmt.Sprint(report), "checkout") != named || len(found) != 1 || !found[0].Warning {
				t.Errorf("%s got %v, and found %v", from, report, found)
			}
		}
		if report := ask("other", "ams"); strings.Contains(fmt.Sprint(report), "shop") {
			t.Errorf("a key without access got %v", report)
		}
	})
}

func TestUncaughtExceptionsOfAllNodesAddUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster()
		c.desired.Functions = map[string]*perigee.Function{"shop": {Live: &perigee.Revision{}}}
		fra, _ := c.start(t, "fra-1", t.TempDir(), never)
		syd, _ := c.start(t, "syd-1", t.TempDir(), never)

		thrown := &edgeproxy.RequestFailure{Exception: true, Message: "Uncaught exception: KeyError: 'to'"}
		for range 3 {
			for _, s := range []*Service{fra, syd} {
				s.cfg.Recorder.ObserveErrorLine(Line{Time: time.Now(), Function: "shop", Text: "Promise rejected but never handled: 1"})
			}
			time.Sleep(20 * time.Second)
			for _, trigger := range []string{perigee.TriggerQueue, perigee.TriggerCron, ""} {
				syd.cfg.Recorder.Observe(request{Function: "shop", Status: 500, Failure: thrown, Trigger: trigger, Started: time.Now()})
			}
		}

		got := fra.Survey(t.Context(), "", time.Second).Uncaught["shop"]
		hasRetried := got.Retried != Uncaught{}.Retried
		if n, warning := got.Judge(time.Time{}); n != 9 || !warning || !hasRetried || got.Text != "Uncaught (in a queue trigger): KeyError: 'to'" {
			t.Errorf("got %+v", got)
		}
	})
}

func TestUncaughtExceptionsObeyResidencyJurisdictionAndScope(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, shop := newTestCluster(), &perigee.Revision{Manifest: perigee.Manifest{Placement: perigee.Policy{Residency: []string{"eu"}}}}
		c.desired.Functions = map[string]*perigee.Function{"shop": {Live: shop}, "chat": {Live: &perigee.Revision{}}}
		fra, _ := c.start(t, "fra-1", t.TempDir(), never)
		fra.cfg.Access = func(context.Context, perigee.KeyID) (func(string) error, error) {
			return func(string) error { return errors.New("out of scope") }, nil
		}
		for function, within := range map[string]string{"shop": "", "chat": "eu"} {
			for _, text := range []string{"Uncaught (in an alarm):", "Error: no cart for anna"} {
				fra.cfg.Recorder.ObserveErrorLine(Line{Time: time.Now(), Function: function, Text: text, Within: within})
			}
		}

		for _, c := range []struct {
			key              string
			from             perigee.Region
			functions, texts int
		}{{"", "ams", 2, 2}, {"", "syd", 2, 0}, {"other", "ams", 0, 0}} {
			report, err := fra.localSymptoms(t.Context(), url.Values{"key": {c.key}}, perigee.NodeClaims{Region: c.from})
			if err != nil || len(report.Uncaught) != c.functions || strings.Count(fmt.Sprint(report), "anna") != c.texts {
				t.Errorf("%+v: got %v, %v", c, report, err)
			}
		}
	})
}
