package node_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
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
	t.Parallel()
	f := cluster(t, "fra", "ams")
	ctx, operator, gateway := t.Context(), f.Member("fra-1").Client(), f.Member("ams-1")
	// expect sends requests to a function until the verdict and its summary are as wanted, and check accepts the problems.
	// check may be nil. A single status can be incomplete, because it does not wait long for the other node.
	expect := func(function, want string, check func([]admin.Problem) error) {
		t.Helper()
		eventually(t, time.Minute, want, func() error {
			for i := 0; i < 4 && function != ""; i++ {
				_, _ = get(ctx, f, gateway, function) // the verdict shows a failure
			}
			h, err := operator.Health(ctx)
			if err == nil && string(h.Verdict)+": "+h.Summary != want {
				return fmt.Errorf("%+v", h)
			}
			if err != nil || check == nil {
				return err
			}
			return check(h.Problems)
		})
	}

	preview := deployThrowing(t, f, "", shopPreview)
	for range 10 {
		_, _ = get(ctx, f, gateway, preview)
	}
	expect(preview, "healthy: no problems", func(problems []admin.Problem) error {
		if len(problems) != 1 || problems[0].Subject.Function != preview {
			return fmt.Errorf("a failing preview is not listed: %+v", problems)
		}
		return nil
	})
	staging := deployThrowing(t, f, "", shopStaging)
	expect(staging, "degraded: function shop-staging is failing", nil)

	deployThrowing(t, f, "shop", perigee.Environment{})
	expect("shop", "critical: 2 functions are failing", func(problems []admin.Problem) error {
		p := problems[0]
		if !strings.Contains(p.Message, "TypeError: no cart") || !strings.Contains(p.Message, "deployed shop ") || !strings.HasPrefix(p.Command, "perigee tail shop ") {
			return fmt.Errorf("the problem lacks its cause, change or command: %+v", p)
		}
		return nil
	})
	const metered = "name = \"metered\"\nwasm = \"f.wasm\"\nbudget = { amount = \"%d\", price = { requests = \"1\" } }"
	noError(t, f.Deploy(ctx, fmt.Sprintf(metered, 3), string(wasmtest.Answer("hi"))))
	for range 12 {
		_, _ = get(ctx, f, gateway, "metered")
	}
	expect("metered", "critical: 2 functions are failing; the budget of metered is spent", nil)

	for scope, want := range map[string]admin.Verdict{"blog": admin.VerdictHealthy, staging: admin.VerdictDegraded} {
		team := loginWith(t, f, record.Scope{Functions: []string{scope}})
		eventually(t, time.Minute, "a key for "+scope+" gets the verdict "+string(want), func() error {
			s, err := team.ClusterStatus(ctx)
			noError(t, err)
			text, _ := json.Marshal(s.Health)
			if others := strings.ReplaceAll(string(text), scope, ""); strings.Contains(others, "shop") || strings.Contains(others, "metered") {
				t.Fatalf("a key for %s sees %s", scope, text)
			}
			if s.Verdict != want {
				return fmt.Errorf("%s", text)
			}
			return nil
		})
		list, err := team.Functions(ctx)
		if err != nil || slices.ContainsFunc(list, func(fn admin.FunctionStatus) bool { return fn.OutOfScope == (fn.Name == scope) }) {
			t.Errorf("the functions outside the scope %s are not marked: %v", scope, err)
		}
	}

	// A fix ends each problem without further requests.
	noError(t, f.Deploy(ctx, fmt.Sprintf(metered, 1000), string(wasmtest.Answer("hi"))))
	noError(t, f.Deploy(ctx, "name = \"shop\"\nwasm = \"f.wasm\"", string(wasmtest.Answer("fixed"))))
	expect("", "degraded: function shop-staging is failing", nil)
}

func TestStatusAndLogsQuoteExceptionsWithoutSecrets(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "ams")
	ctx, policy := t.Context(), perigee.Policy{Pin: []string{"ams"}}
	_, _, err := f.Operator().SetSecret(ctx, "shop", "KEY", []byte("hunter2"), &policy)
	noError(t, err)

	// The line is both the exception of the response, and the report of an uncaught one.
	fn := pack(t, "shop", throwAtRoot("Promise rejected but never handled: Error: wrong key hunter2"), policy)
	fn.Health, fn.Manifest.Secrets = "/ok", []string{"KEY"}
	d, _, err := deployAs(ctx, f.Operator(), fn)
	noError(t, err)
	warm(t, f, "shop", d.Revision)

	eventually(t, time.Minute, "both problems quote the exception", func() error {
		for range 4 {
			_, _ = get(ctx, f, f.Member("fra-1"), "shop") // the verdict shows a failure
		}
		h, err := f.Member("fra-1").Client().Health(ctx)
		text := fmt.Sprint(h)
		if strings.Contains(text, "hunter2") {
			t.Fatalf("the status has the secret: %s", text)
		}
		if strings.Count(text, "wrong key [secret KEY]") != 2 || !strings.Contains(text, string(admin.ProblemUncaughtExceptions)) {
			return fmt.Errorf("%s, %w", text, err)
		}
		return nil
	})

	eventually(t, time.Minute, "the line and the request are on disk", func() error {
		if !keepsOnDisk(f.Member("ams-1"), "wrong key") || !keepsOnDisk(f.Member("fra-1"), "wrong key") {
			return errors.New("not yet")
		}
		return nil
	})
	for _, m := range f.Members() {
		if keepsOnDisk(m, "hunter2") {
			t.Errorf("the files of %s have the secret", m.ID())
		}
	}
}
