package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/node/admin"
)

func acrossOceans(functions ...string) *StateSurvey {
	s := threeReplicas(functions...)
	s.View.Observed.Nodes["b"].Region, s.View.Observed.Nodes["c"].Region = "wdc", "syd"
	for _, name := range functions {
		s.View.Desired.Functions[name].Live.Manifest.State = map[string]perigee.Bucket{"carts": {}}
		s.ReplicaOn("a", name).Replication.WriteLatency = perigee.Duration(91 * time.Millisecond)
	}
	return s
}

func TestDistantReplicaHintOffersOnlyUsableRemedies(t *testing.T) {
	var s *StateSurvey
	var m *perigee.Manifest
	pin := []string{"fra", "wdc", "syd"}
	for name, c := range map[string]struct {
		change     func()
		has, lacks string // without has, there must be no hint
	}{
		"defaults":        {func() {}, "waits about 91ms", "--region fra"},
		"pinned":          {func() { m.Placement.Pin = pin }, "--region fra`", "survive"},
		"survives region": {func() { m.Placement.Pin, m.Placement.Survive = pin, perigee.SurviveRegion }, `survive = "node"`, "--zone"},
		"container":       {func() { m.Container = &perigee.Container{} }, "async", "reads ="},
		"reads chosen":    {func() { m.Reads = "primary" }, "async", "reads ="},
		"slow link":       {func() { s.View.Observed.Nodes["b"].Region = "ams" }, "although b is near", "token create"},
		"short wait":      {change: func() { s.ReplicaOn("a", "shop").Replication.WriteLatency = perigee.Duration(9 * time.Millisecond) }},
		"replica down":    {change: func() { s.kill("b") }},
		"only a schedule": {change: func() { m.State, m.On = nil, []perigee.Trigger{{Cron: "@daily"}} }},
	} {
		s = acrossOceans("shop")
		fn := s.View.Desired.Functions["shop"]
		m = &fn.Live.Manifest
		c.change()
		got := strings.Join(messages(s.DistantReplicaHints(fn)), "")
		if (got == "") != (c.has == "") || (got != "" && (!strings.Contains(got, c.has) || strings.Contains(got, c.lacks))) {
			t.Errorf("%s: got %q, want %q without %q", name, got, c.has, c.lacks)
		}
	}
}

func TestDistantReplicaHintSaysWhichReadsWait(t *testing.T) {
	var s *StateSurvey
	var m *perigee.Manifest
	withSQL := func(source, reads string) {
		m.Source, m.Reads, m.SQL = source, reads, map[string]perigee.Database{"main": {}}
	}
	for name, c := range map[string]struct {
		change     func()
		has, lacks string
	}{
		"lease":     {func() {}, "async", "as long"},
		"strict":    {func() { m.Reads = "strict" }, "to get one, remove `reads", "local"},
		"container": {func() { m.Container = &perigee.Container{} }, "as long", "to get one"},
		"single":    {func() { m.Isolation = "single" }, "as long", "to get one"},
		"standby": {func() {
			m.Reads = "strict"
			s.ReplicaOn("a", "shop").Replication.Guarantee = perigee.GuaranteeStandby
		}, "async", "as long"},
		"objects":   {func() { m.Objects = map[string]perigee.ObjectClass{"Room": {}} }, "even if it only reads", "lease"},
		"SQL":       {func() { withSQL("app.js", "") }, "clients, set `reads", "as long"},
		"local SQL": {func() { withSQL("app.js", "local") }, "async", "clients"},
	} {
		s = acrossOceans("shop")
		fn := s.View.Desired.Functions["shop"]
		m = &fn.Live.Manifest
		c.change()
		got := strings.Join(messages(s.DistantReplicaHints(fn)), "")
		if !strings.Contains(got, c.has) || strings.Contains(got, c.lacks) {
			t.Errorf("%s: got %q, want %q without %q", name, got, c.has, c.lacks)
		}
	}
}

func TestSharedHintNamesOnlyFunctionsInScope(t *testing.T) {
	s := acrossOceans("blog", "shop")
	var status admin.Status
	status.Problems = s.DistantReplicaHints(s.View.Desired.ByName()...)
	if len(status.Problems) != 1 {
		t.Fatalf("got %+v, want one hint", status.Problems)
	}
	RestrictToScope(&status, func(name string) bool { return name == "shop" })
	if got := status.Problems[0].Message; strings.Contains(got, "blog") {
		t.Error(got)
	}
}

func TestFewDistantClientsGetNoHint(t *testing.T) {
	s := Snapshot{View: threeReplicas().View}
	for arrivals, want := range map[gateways.Arrivals]int{{Networks: 5, Distant: 5}: 0, {Networks: 200, Distant: 20}: 0, {Networks: 30, Distant: 20}: 1} {
		s.Arrivals = arrivals
		if got := s.distantGatewayHints(); len(got) != want {
			t.Errorf("%+v: got %+v", arrivals, got)
		}
	}
}
