package node_test

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// The receivers fail, so their events remain as dead letters. Those are in turn a problem of each receiver.
func TestProblemReachesStatusMetricsAndReceivers(t *testing.T) {
	need.Long(t)
	t.Parallel()
	f := cluster(t, "fra", "ams")
	operator := dialAdmin(t, f, "fra-1", f.Operator().Key)
	for name, scope := range map[string][]string{"pager": {"pager", "shop"}, "stranger": {"stranger"}} {
		fn := pack(t, name, trapAtRoot(), perigee.Policy{})
		fn.Health, fn.On = "/ok", []perigee.Trigger{{Event: "problem", Path: "/", Retry: perigee.NoRetry}}
		_, _, err := deployAs(t.Context(), loginWith(t, f, record.Scope{Functions: scope}).UserClient, fn)
		noError(t, err)
	}
	noError(t, f.Deploy(t.Context(), "name = 'shop'\nwasm = 'f.wasm'\nstate.carts.size = '1MiB'\nplacement.pin = ['fra']", string(wasmtest.Answer("hi"))))

	send := func(request, body string) (response string) {
		t.Helper()
		eventually(t, time.Minute, request, func() error {
			var status int
			if status, response = operator.send(t, request, "", []byte(body)); status/100 != 2 {
				return fmt.Errorf("%d %s", status, response)
			}
			return nil
		})
		return response
	}
	expectEvents := func(function string, want ...string) {
		t.Helper()
		eventually(t, 2*time.Minute, "events of "+function, func() error {
			messages, err := operator.PeekQueue(t.Context(), function, queueformat.Dead("event:problem"), 100)
			var got []string
			for _, m := range messages {
				if kind := m.Header.Get("Ce-Subject"); kind == "state_full" || kind == "queue" { // a busy machine has others
					got = append(got, kind+m.ID[strings.LastIndex(m.ID, "-"):])
				}
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("got %v (%v), want %v", got, err, want)
			}
			return err
		})
	}

	send("PUT /v1/state/shop/carts?uri=/anna", strings.Repeat("x", 1_000_000))
	expectEvents("pager", "state_full-started")
	eventually(t, time.Minute, "another node exports the problem", func() error {
		metrics := httptest.NewRecorder()
		node.MonitoringHandler(f.Member("ams-1").Node()).ServeHTTP(metrics, httptest.NewRequest("GET", "/metrics", nil))
		if want := `perigee_function_problem{function="shop",kind="state_full",severity="warning"} 1`; !strings.Contains(metrics.Body.String(), want) {
			return fmt.Errorf("no %s", want)
		}
		return nil
	})

	send("DELETE /v1/state/shop/carts?uri=/anna", "")
	expectEvents("pager", "state_full-started", "state_full-ended")
	expectEvents("stranger")
}
