package node_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// TestTriggersFireForServingRevisionAfterRolloutAndRollback follows the triggers of one function, which forwards its
// requests to a local origin, through callers rules, a failed rollout and a rollback.
func TestTriggersFireForServingRevisionAfterRolloutAndRollback(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 100)
	origin := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			seen <- strings.TrimSpace(r.RequestURI + " " + r.Header.Get("Content-Type"))
		}
	}))
	defer origin.Close()
	expect := func(want string) {
		t.Helper()
		select {
		case got := <-seen:
			if got != want {
				t.Errorf("the function received %q, want %q", got, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("the function did not receive %q", want)
		}
	}
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "wdc"}, NoLatency: true, CanaryDuration: time.Minute, OutboundAllow: []string{"127.0.0.1/32"}})
	op := f.Operator()
	post := func(member perigee.NodeID, path string, header http.Header) {
		t.Helper()
		u, _ := url.Parse("https://shop.localhost" + path)
		client := f.Client(f.Member(member))
		defer client.CloseIdleConnections()
		resp, err := client.Do(&http.Request{Method: http.MethodPost, URL: u, Header: header})
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusAccepted {
			t.Fatalf("%s: %s: %s", path, resp.Status, body)
		}
	}

	var forward wasmtest.Module
	forward.Memory(1, 0)
	forward.Export("handle_request", 0, forward.Func(":I", 0, wasmtest.Const64(1)))
	forward.Export("handle_response", 0, forward.Func("ii:", 0))
	good := pack(t, "shop", forward.Bytes(), perigee.Policy{
		Warm:    map[string]int{"fra": 1, "wdc": 1},
		Callers: []perigee.CallerRule{{From: []string{"fra"}, Run: []string{"fra"}}, {From: []string{"wdc"}, Run: []string{"wdc"}}},
	})
	good.Next = origin.URL
	good.On = []perigee.Trigger{
		{Cron: "0 0 29 2 *"}, {Webhook: "github", Secret: "S", Path: "/hook"}, {Queue: "mail", Path: "/mail", Batch: 5, Key: queueformat.DigestOf("key")},
	}
	if _, _, err := op.SetSecret(t.Context(), "shop", "S", []byte("secret"), &good.Placement); err != nil {
		t.Fatal(err)
	}
	body := good.Open()
	defer body.Close()
	everywhere := admin.DeployOptions{Rollout: placement.RolloutAll}
	first, err := op.DeployWith(t.Context(), everywhere, good.Manifest, good.Digest, perigee.Bytes(good.Size), body, nil)
	if err != nil {
		t.Fatal(err)
	}
	served(t, f, "shop", "")

	// One of the two nodes is not the primary, yet each webhook must run where it arrived.
	requestsIn := func(region perigee.Region) (n uint64) {
		u, err := op.Usage(t.Context(), "shop")
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range u.Rows {
			if row.Region == region {
				n += row.Requests
			}
		}
		return n
	}
	signature := fmt.Sprintf("sha256=%x", hmac.New(sha256.New, []byte("secret")).Sum(nil))
	for _, region := range []perigee.Region{"fra", "wdc"} {
		before := requestsIn(region)
		post(perigee.NodeID(region+"-1"), "/hook?tenant=7", http.Header{"X-Github-Delivery": {string(region)}, "X-Hub-Signature-256": {signature}})
		expect("/hook?tenant=7")
		eventually(t, time.Minute, "the webhook is metered in the sender's region", func() error {
			if requestsIn(region) == before {
				return fmt.Errorf("no new request in %s", region)
			}
			return nil
		})
	}

	bad := pack(t, "shop", trapAtRoot(), good.Placement)
	bad.Health = "/healthz"
	if _, _, err := deployAs(t.Context(), op, bad); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the rollout has stopped", func() error {
		for _, m := range f.Members() {
			get(t.Context(), f, m, "shop")
		}
		if r := status(t, op, "shop").Rollout; r == nil || r.Stage != placement.StageStopped {
			return fmt.Errorf("rollout %+v", r)
		}
		return nil
	})
	served(t, f, "shop", "")
	if list, err := op.Schedules(t.Context(), "shop"); err != nil || len(list) != 1 {
		t.Errorf("schedules after the failed rollout: %+v, %v", list, err)
	}
	post("wdc-1", "/.well-known/perigee/queue/mail", http.Header{"Authorization": {"bearer key"}})
	expect("/mail " + queueformat.BatchType)

	if _, err := op.Promote(t.Context(), "shop", first.Revision, everywhere); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "the timeline has the rollback", func() error {
		list := f.Member("fra-1").Node().View().Desired.Functions["shop"].Timeline
		if len(list) != 3 || list[0].Revision.ID != first.Revision || list[2].Revision.ID != first.Revision || list[0].At.Before(list[1].At) {
			return fmt.Errorf("timeline %+v", list)
		}
		return nil
	})
	sample, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://perigee/mail", http.NoBody)
	sample.Header.Set(edgeproxy.HeaderTrigger, "test")
	resp, err := op.Invoke(t.Context(), "shop", sample)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	expect("/mail " + queueformat.BatchType)
}
