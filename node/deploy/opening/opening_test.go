package opening

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/manifest"
)

func manifestOf(t *testing.T, text string) *perigee.Manifest {
	t.Helper()
	m, _, err := bundle.DecodeManifest("perigee.toml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	m.Name, m.Unpublished = "shop", text == "# workers_dev"
	return m
}

func opens(before, after *perigee.Manifest, kinds func(Kind) bool) []string {
	return Change{Before: before, After: after, Regions: perigee.BuiltinRegions()}.Opens(kinds)
}

func TestEveryKindOfRestrictionIsNamedWhenItIsLifted(t *testing.T) {
	type row struct{ kind, closed, open, want string }
	rows := []row{
		{"hard rules", "placement.residency = ['fra']", "placement.residency = ['eu']", `residency = ["fra"]`},
		{"hard rules", "placement.pin = ['fra']", "", "pin ="},
		{"hard rules", "placement.pin = ['fra']", "placement.pin = ['fra']\nplacement.pin_exempt = ['files']", "pin_exempt"},
		{"hard rules", "placement.forbid = ['na']", "", "forbid"},
		{"hard rules", "placement.callers = [{from = ['eu'], run = ['eu']}]", "", "callers from"},
		{"private", "private = true", "", "public URL"},
		{"password", "password_secret = 'PASSWORD'", "", "removes password_secret"},
		{"workers_dev", "# workers_dev", "", "workers_dev"},
		{"callers", "private = true", "private = true\nallowed_callers = ['agency']", "agency to allowed_callers"},
		{"queues", "", "allowed_senders.jobs = ['agency']", "agency to allowed_senders.jobs"},
		{"queues", "on = [{queue = 'jobs', key = 'new'}]", "on = [{queue = 'jobs', key = 'old new'}]", "external senders"},
		{"routes", "route = [{host = 'a.example'}]", "route = [{host = 'a.example'}, {}]", "/ on its default host"},
		{"routes", "route = [{host = 'a.example', path = '/api'}]", "route = [{host = 'a.example'}]", "/ on a.example"},
		{"outbound", "", "outbound = ['https://a.example']", "https://a.example to outbound"},
		{"outbound", "", "next = 'https://a.example'", "on to https://a.example"},
	}
	for _, k := range manifest.StoreKinds {
		rows = append(rows, row{"stores", "[" + k.Table + ".a]", k.Table + ".a.allowed_functions = ['agency']", "agency to " + k.Table + ".a"})
	}

	var tested strings.Builder
	for _, tt := range rows {
		tested.WriteString(tt.closed + "\n" + tt.open + "\n")
		closed, open := manifestOf(t, tt.closed), manifestOf(t, tt.open)

		got := opens(closed, open, func(k Kind) bool { return k.Name == tt.kind })
		if all := opens(closed, open, All); len(got) != 1 || len(all) != 1 || !strings.Contains(got[0], tt.want) {
			t.Errorf("%q opens %q", tt, all)
		}
		if got := append(opens(open, closed, All), opens(open, open, All)...); len(got) > 0 {
			t.Errorf("%q: closing it, or leaving it open, opens %q", tt, got)
		}

		if want := opens(closed, open, Strict); len(want) > 0 {
			kept := record.RestrictionsOf(&perigee.Function{Live: &perigee.Revision{Manifest: *closed}})
			if kept == nil || !slices.Equal(opens(InEffect(kept.Function("shop")), open, Strict), want) {
				t.Errorf("%q: the record of a removal loses the restriction", tt)
			}
		}
	}

	for _, k := range Kinds {
		if !slices.ContainsFunc(rows, func(r row) bool { return r.kind == k.Name }) {
			t.Errorf("the kind %s has no row", k.Name)
		}
	}
	softRules := []string{"prefer", "near", "warm", "survive", "max", "on_unsatisfiable"}
	for field := range reflect.TypeFor[perigee.Policy]().Fields() {
		if key := field.Tag.Get("toml"); !slices.Contains(softRules, key) && !strings.Contains(tested.String(), "placement."+key+" ") {
			t.Errorf("placement.%s has no row, and is not a soft rule", key)
		}
	}
	for field := range reflect.TypeFor[perigee.Manifest]().Fields() {
		if key := field.Tag.Get("toml"); strings.HasPrefix(key, "allowed_") && !strings.Contains(tested.String(), key) {
			t.Errorf("%s has no row", key)
		}
	}
}

func TestEachLoosenedHardRuleIsNamed(t *testing.T) {
	if got := opens(manifestOf(t, "placement = {residency = ['eu'], forbid = ['lon']}"), manifestOf(t, ""), Strict); len(got) != 2 {
		t.Errorf("got %q, want both rules", got)
	}
}
