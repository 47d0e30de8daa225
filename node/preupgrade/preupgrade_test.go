package preupgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func revision(release string) *perigee.Revision {
	return &perigee.Revision{ID: perigee.RevisionID("of-" + release), Manifest: perigee.Manifest{Compatibility: release}}
}

func wantRefusal(t *testing.T, c *Cluster, want string) {
	t.Helper()
	if err := Check(c); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestOnlyServingRevisionsWithOlderDefaultsPreventAnUpgrade(t *testing.T) {
	current, older := revision("0.10"), revision("0.9")
	raised := perigee.Function{Live: current, Kept: []*perigee.Revision{older, current}}

	for name, c := range map[string]struct {
		fn      perigee.Function
		rollout *placement.Rollout
		want    string
	}{
		"raised":           {fn: raised},
		"current fallback": {fn: raised, rollout: &placement.Rollout{Before: current.ID}},
		"older fallback":   {fn: raised, rollout: &placement.Rollout{Before: older.ID}, want: "shop\n  Next: wait for the rollout"},
		"live":             {fn: perigee.Function{Live: older}, want: "shop\n  Next: set compatibility = \"0.10\""},
		"no release":       {fn: perigee.Function{Live: revision("")}, want: "shop\n  Next: set compatibility"},
		"candidate":        {fn: perigee.Function{Live: current, Split: &perigee.Split{Candidate: older}}, want: "shop\n  Next: end the split"},
	} {
		t.Run(name, func(t *testing.T) {
			c.fn.Name = "shop"
			wantRefusal(t, &Cluster{Functions: []admin.FunctionStatus{{Function: &c.fn, Rollout: c.rollout}}}, c.want)
			if got := ServesOlderDefaults(&c.fn, c.rollout); got != (c.want != "") {
				t.Errorf("ServesOlderDefaults is %v", got)
			}
		})
	}
}

func TestOnlyRunningNodesOfUnsupportedReleasesPreventAnUpgrade(t *testing.T) {
	const base = uint32(feature.Base)
	for _, c := range []struct {
		row   perigee.Row
		state perigee.NodeState
		want  string
	}{
		{perigee.Row{Version: "0.9.0", Manifests: base - 1}, perigee.NodeAlive, "before 0.10: ams-1"},
		{perigee.Row{Version: "0.9.0", Manifests: base - 1}, perigee.NodeLeft, ""},
		{perigee.Row{Version: "0.10.0", Manifests: base}, perigee.NodeAlive, ""},
		{perigee.Row{}, perigee.NodeSuspect, ""},
	} {
		peer := perigee.Peer{NodeClaims: perigee.NodeClaims{ID: "ams-1"}, Row: c.row, State: c.state}
		wantRefusal(t, &Cluster{Nodes: []admin.NodeStatus{{Peer: peer}}}, c.want)
	}
}

func TestExemptSendersPreventAnUpgrade(t *testing.T) {
	var reported Cluster
	reported.Status.Problems = []admin.Problem{{Kind: "queue_exemption", Subject: admin.Subject{Function: "mail"}}}
	wantRefusal(t, &reported, "exempt from consent: mail\n")

	mail, shop := revision("0.10"), revision("0.10")
	mail.Manifest.Name, shop.Manifest.Name = "mail", "shop"
	mail.Manifest.Private = true
	mail.Manifest.AllowedSenders = map[string][]string{"outbox": {"shop"}}
	shop.Manifest.Outbound = []string{"fn:mail"}
	wantRefusal(t, &Cluster{Functions: []admin.FunctionStatus{
		{Function: &perigee.Function{Name: "mail", Live: mail}},
		{Function: &perigee.Function{Name: "shop", Live: shop}},
	}}, `add "shop" to allowed_callers`)
}

func TestRefusalForManyFunctionsFitsInWhatTheRunningNodePrints(t *testing.T) {
	var c Cluster
	for i := range 1000 {
		fn := &perigee.Function{Name: fmt.Sprint("shop-preview-branch-", i), Live: revision("0.9")}
		c.Functions = append(c.Functions, admin.FunctionStatus{Function: fn})
	}
	if text := fmt.Sprint(Check(&c)); len(text) > 2<<10 || !strings.Contains(text, "and 980 more") {
		t.Errorf("got %d bytes: %s", len(text), text)
	}
}
