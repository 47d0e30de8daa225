package clientregion

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestCallOfSharedInstanceObeysTheRulesOfAllItsClients(t *testing.T) {
	api := perigee.Manifest{Outbound: []string{"fn:front"}}
	for _, place := range []string{"eu", "na", "syd"} {
		api.Placement.Callers = append(api.Placement.Callers, perigee.CallerRule{From: []string{place}, Run: []string{place}})
	}
	d := &perigee.Desired{Regions: perigee.BuiltinRegions(), Functions: map[string]*perigee.Function{
		"front": {Name: "front", Live: &perigee.Revision{Manifest: perigee.Manifest{Next: "fn:api"}}},
		"api":   {Name: "api", Live: &perigee.Revision{Manifest: api}},
		"free":  {Name: "free", Live: &perigee.Revision{}},
	}}
	// REGION begins an event, and -REGION ends it.
	for events, want := range map[string]perigee.Region{
		"":                  "",
		"fra ams":           "ams",
		"syd sin":           "syd",
		"syd -syd sin":      "syd",
		"syd -syd fra":      "fra",
		"fra -fra syd -syd": "syd",
		"fra wdc":           Unknown,
		"syd syd -syd fra":  Ambiguous,
		"*":                 Ambiguous,
		"* -* fra":          "fra",
	} {
		var c Clients
		for event := range strings.FieldsSeq(events) {
			if region, ends := strings.CutPrefix(event, "-"); ends {
				c.Leave(perigee.Region(region))
			} else {
				c.Enter(perigee.Region(region))
			}
		}
		ctx := WithClients(t.Context(), &c)
		if got := ForCall(ctx, d, "front"); got != want {
			t.Errorf("after %q: region %q, want %q", events, got, want)
		}
		if ForCall(ctx, d, "free") == Ambiguous {
			t.Errorf("after %q: a call that reaches no rule is refused", events)
		}
	}
}
