package node_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// TestPrivateFunctionRefusesClients makes a public function private. It runs only in wdc, so every caller in fra takes
// a hop.
func TestPrivateFunctionRefusesClients(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := cluster(t, "fra", "wdc")
	ctx, fra := t.Context(), f.Member("fra-1")
	billing := pack(t, "billing", wasmtest.Answer("invoice"), perigee.Policy{Pin: []string{"wdc"}})
	public := deploy(t, f, billing)
	served(t, f, "billing", "invoice")
	billing.Private, billing.AllowedCallers = true, []string{"shop"}
	billing.On = []perigee.Trigger{{Cron: "0 0 29 2 *"}}
	deploy(t, f, billing)

	for _, m := range f.Members() {
		if a, err := get(ctx, f, m, "billing"); err == nil && a.status != http.StatusNotFound {
			t.Errorf("%s responded to a client with %d %q", m.ID(), a.status, a.body)
		}
	}
	if urls := status(t, f.Operator(), "billing").URLs; len(urls) > 0 {
		t.Errorf("the private function has the URLs %v", urls)
	}

	for caller, want := range map[string]string{"shop": "invoice", "blog": `Add "blog" to allowed_callers`} {
		proxy := pack(t, caller, []byte(devcluster.PassThroughModule), perigee.Policy{Pin: []string{"fra"}})
		proxy.Next = "fn:billing"
		deploy(t, f, proxy)
		if a, err := get(ctx, f, fra, caller); err != nil || !strings.Contains(a.body, want) {
			t.Errorf("a call from %s got %d %q, %v, want %q", caller, a.status, a.body, err, want)
		}
	}

	for _, c := range []struct {
		scope record.Scope
		want  int
	}{
		{record.Scope{Functions: []string{"billing"}}, http.StatusOK},
		{record.Scope{Functions: []string{"shop"}}, http.StatusForbidden},
		{record.Scope{Functions: []string{"billing"}, PlacementOnly: true}, http.StatusForbidden},
	} {
		caller := loginWith(t, f, c.scope)
		for _, trigger := range []string{"", perigee.TriggerCron} {
			if got, body := caller.send(t, "POST /v1/invoke/billing/", trigger, nil); got != c.want {
				t.Errorf("invoke with scope %+v and trigger %q: got %d %q, want %d", c.scope, trigger, got, body, c.want)
			}
		}
	}

	_, err := f.Operator().Rollback(ctx, "billing", admin.DeployOptions{})
	wantError(t, "rolling back to the public revision", err, "perigee promote billing "+string(public.Revision))
	if _, err := f.Operator().Promote(ctx, "billing", public.Revision, admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the function is public again", func() error {
		if a, err := get(ctx, f, fra, "billing"); err != nil || a.body != "invoice" {
			return fmt.Errorf("%q, %v", a.body, err)
		}
		return nil
	})
}
