package node_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/queueformat"
)

// TestNewPrimaryDeliversPendingTriggerEventsAfterFailover kills the primary of a function that has refused all events
// so far. The new primary must deliver every acknowledged message, webhook and state change, and run the schedule.
func TestNewPrimaryDeliversPendingTriggerEventsAfterFailover(t *testing.T) {
	var accepting atomic.Bool
	var received sync.Map // the keys are "PATH ID"
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method != http.MethodPost || r.URL.Path == "/cron":
		case !accepting.Load():
			// This status counts as no attempt. After several attempts, a delivery that is lost with the killed node would
			// be repeated only minutes later.
			w.WriteHeader(http.StatusTooManyRequests)
		case r.URL.Path == "/changed":
			received.Store("/changed "+r.Header.Get("Ce-Subject"), true)
		default:
			received.Store(r.URL.Path+" "+r.Header.Get("Ce-Id"), true)
		}
	}))
	defer origin.Close()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "ams", "lon"}, NoLatency: true, OutboundAllow: []string{"127.0.0.1/32"}})

	var forward wasmtest.Module
	forward.Memory(1, 0)
	forward.Export("handle_request", 0, forward.Func(":I", 0, wasmtest.Const64(1)))
	forward.Export("handle_response", 0, forward.Func("ii:", 0))
	shop := pack(t, "shop", forward.Bytes(), perigee.Policy{Warm: map[string]int{"fra": 1, "ams": 1, "lon": 1}})
	shop.Next, shop.State = origin.URL, map[string]perigee.Bucket{"orders": {}}
	shop.On = []perigee.Trigger{
		{Queue: "mail", Path: "/mail", Key: queueformat.DigestOf("key"), Retry: 1000},
		{Webhook: "github", Secret: "S", Path: "/hook", Retry: 1000},
		{State: "orders", Path: "/changed", Retry: 1000},
		{Cron: "* * * * *", Path: "/cron"},
	}
	if _, _, err := f.Operator().SetSecret(t.Context(), "shop", "S", []byte("secret"), &shop.Placement); err != nil {
		t.Fatal(err)
	}
	body := shop.Open()
	defer body.Close()
	if _, err := f.Operator().DeployWith(t.Context(), admin.DeployOptions{Rollout: placement.RolloutAll}, shop.Manifest, shop.Digest, perigee.Bytes(shop.Size), body, nil); err != nil {
		t.Fatal(err)
	}
	served(t, f, "shop", "")

	var primary, survivor *devcluster.Member
	eventually(t, time.Minute, "the state has three voters", func() error {
		h, err := group.KeyNamed("shop").Primary(f.Members()[0].View())
		if err != nil {
			return err
		}
		primary, survivor = f.Member(h.Node), f.Member(h.Standby)
		r, err := node.GroupsOf(primary.Node()).Replication(t.Context(), group.KeyNamed("shop"))
		if err != nil || r.Guarantee != perigee.GuaranteeMajority || r.Changing || survivor == nil {
			return fmt.Errorf("%+v, %v", r, err)
		}
		return nil
	})

	client := f.Client(survivor)
	defer client.CloseIdleConnections()
	signature := fmt.Sprintf("sha256=%x", hmac.New(sha256.New, []byte("secret")).Sum(nil))
	post := func(path string, header http.Header) (int, error) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://shop.localhost"+path, nil)
		r.Header = header
		resp, err := client.Do(r)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); resp.StatusCode/100 != 2 {
			return 0, fmt.Errorf("%s: %s: %s", path, resp.Status, text)
		}
		return resp.StatusCode, nil
	}
	hook := func(id string) (int, error) {
		return post("/hook", http.Header{"X-Github-Delivery": {id}, "X-Hub-Signature-256": {signature}})
	}
	var acknowledged []string
	sendAll := func(id string) {
		t.Helper()
		eventually(t, time.Minute, "the events "+id+" are acknowledged", func() error {
			if _, err := post("/.well-known/perigee/queue/mail", http.Header{"Authorization": {"Bearer key"}, "Ce-Id": {id}}); err != nil {
				return err
			}
			if _, err := hook(id); err != nil {
				return err
			}
			r, _ := http.NewRequest(http.MethodPut, "http://bucket/"+id, strings.NewReader("x"))
			resp, err := survivor.Client().Bucket(t.Context(), "shop", "orders", r)
			if err != nil {
				return err
			}
			return resp.Body.Close()
		})
		acknowledged = append(acknowledged, "/mail "+id, "/hook "+id, "/changed "+id)
	}

	for i := range 5 {
		sendAll(fmt.Sprint("before", i))
	}
	if err := primary.Kill(); err != nil {
		t.Fatal(err)
	}
	sendAll("during")
	accepting.Store(true)
	sendAll("after")
	eventually(t, time.Minute, "all acknowledged events are delivered", func() error {
		for _, event := range acknowledged {
			if _, ok := received.Load(event); !ok {
				return fmt.Errorf("%s is missing", event)
			}
		}
		return nil
	})
	var status int
	eventually(t, time.Minute, "a repeated webhook is acknowledged", func() (err error) {
		status, err = hook("before0") // the gateway may not know yet that the old primary is dead
		return err
	})
	if status != http.StatusOK {
		t.Errorf("a webhook that the old primary accepted is not recognized as a duplicate: status %d", status)
	}

	t.Run("cron", func(t *testing.T) {
		need.Long(t) // it waits for the next minute
		eventually(t, 3*time.Minute, "the new primary runs the schedule", func() error {
			list, err := survivor.Client().Schedules(t.Context(), "shop")
			if err != nil || len(list) != 1 || len(list[0].Runs) == 0 || list[0].Runs[0].Node == primary.ID() || list[0].Runs[0].Status != http.StatusOK {
				return fmt.Errorf("%+v, %v", list, err)
			}
			return nil
		})
	})
}
