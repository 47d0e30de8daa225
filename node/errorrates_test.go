package node_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/devcluster"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/node/admin"
)

// deployThrowing deploys a function, or a copy of "shop" in an environment, that throws on the path "/".
func deployThrowing(t *testing.T, f *devcluster.Cluster, name string, env perigee.Environment) string {
	t.Helper()
	if env.Name != "" {
		var err error
		name, err = env.FunctionName()
		noError(t, err)
	}
	fn := pack(t, name, throwAtRoot("TypeError: no cart"), perigee.Policy{})
	fn.Health, fn.Environment = "/ok", env
	d, _, err := deployAs(t.Context(), f.Operator(), fn)
	noError(t, err)
	warm(t, f, name, d.Revision)
	return name
}

var (
	shopStaging = perigee.Environment{Of: "shop", Name: "staging"}
	shopPreview = perigee.Environment{Of: "shop", Name: perigee.PreviewEnvironment, Branch: "cart", TTL: perigee.DefaultPreviewTTL}
)

func TestVerdictFollowsWhatClientsOfAnotherGatewaySee(t *testing.T) {
	f := cluster(t, "fra", "ams")
	ctx, operator, gateway := t.Context(), f.Member("fra-1").Client(), f.Member("ams-1")
	// expect sends requests to a function until the verdict and its summary are as wanted.
	expect := func(function, want string) (h admin.Health) {
		t.Helper()
		eventually(t, time.Minute, want, func() (err error) {
			for i := 0; i < 4 && function != ""; i++ {
				_, _ = get(ctx, f, gateway, function) // the verdict shows a failure
			}
			if h, err = operator.Health(ctx); err == nil && string(h.Verdict)+": "+h.Summary != want {
				return fmt.Errorf("%+v", h)
			}
			return err
		})
		return h
	}

	preview := deployThrowing(t, f, "", shopPreview)
	for range 10 {
		_, _ = get(ctx, f, gateway, preview)
	}
	if h := expect(preview, "healthy: no problems"); len(h.Problems) != 1 || h.Problems[0].Subject.Function != preview {
		t.Errorf("a failing preview is not listed: %+v", h)
	}
	staging := deployThrowing(t, f, "", shopStaging)
	expect(staging, "degraded: function shop-staging is failing")

	deployThrowing(t, f, "shop", perigee.Environment{})
	p := expect("shop", "critical: 2 functions are failing").Problems[0]
	if !strings.Contains(p.Message, "TypeError: no cart") || !strings.Contains(p.Message, "deployed shop ") || !strings.HasPrefix(p.Command, "perigee tail shop ") {
		t.Errorf("the problem lacks its cause, change or command: %+v", p)
	}
	const metered = "name = \"metered\"\nwasm = \"f.wasm\"\nbudget = { amount = \"%d\", price = { requests = \"1\" } }"
	noError(t, f.Deploy(ctx, fmt.Sprintf(metered, 3), string(wasmtest.Answer("hi"))))
	for range 12 {
		_, _ = get(ctx, f, gateway, "metered")
	}
	expect("metered", "critical: 2 functions are failing; the budget of metered is spent")

	for scope, want := range map[string]admin.Verdict{"blog": admin.VerdictHealthy, staging: admin.VerdictDegraded} {
		team := loginWith(t, f, record.Scope{Functions: []string{scope}})
		s, err := team.ClusterStatus(ctx)
		noError(t, err)
		text, _ := json.Marshal(s.Health)
		if others := strings.ReplaceAll(string(text), scope, ""); s.Verdict != want || strings.Contains(others, "shop") || strings.Contains(others, "metered") {
			t.Errorf("a key for %s sees %s", scope, text)
		}
		list, err := team.Functions(ctx)
		if err != nil || slices.ContainsFunc(list, func(fn admin.FunctionStatus) bool { return fn.OutOfScope == (fn.Name == scope) }) {
			t.Errorf("the functions outside the scope %s are not marked: %v", scope, err)
		}
	}

	// A fix ends each problem without further requests.
	noError(t, f.Deploy(ctx, fmt.Sprintf(metered, 1000), string(wasmtest.Answer("hi"))))
	noError(t, f.Deploy(ctx, "name = \"shop\"\nwasm = \"f.wasm\"", string(wasmtest.Answer("fixed"))))
	expect("", "degraded: function shop-staging is failing")
}
