package node_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// trapAtRoot is a guest that traps on "/" and responds on all other paths.
func trapAtRoot() []byte {
	const eq, cond, end = 0x46, "\x04\x40", 0x0b
	var m wasmtest.Module
	uri := m.Import("http_handler", "get_uri", "ii:i")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0, wasmtest.Const(0), wasmtest.Const(100), wasmtest.Call(uri), wasmtest.Const(1), eq, cond, 0x00, end, wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

// The new revision traps on client requests. The rollout stops on the canary node without an operator, and clients of
// every node get responses from the previous revision.
func TestRolloutOfCrashingRevisionStopsAtCanaryNode(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "fra", "wdc"}, CanaryDuration: time.Minute})
	op := f.Operator()
	first := pack(t, "shop", wasmtest.Answer("good"), perigee.Policy{Pin: []string{"fra", "wdc"}, Warm: map[string]int{"fra": 2, "wdc": 1}})
	body := first.Open()
	defer body.Close()
	if _, err := op.DeployWith(t.Context(), admin.DeployOptions{Rollout: placement.RolloutAll}, first.Manifest, first.Digest, perigee.Bytes(first.Size), body, nil); err != nil {
		t.Fatal(err)
	}
	served(t, f, "shop", "good")
	bad := pack(t, "shop", trapAtRoot(), first.Placement)
	bad.Health = "/healthz"
	d, _, err := deployAs(t.Context(), op, bad)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "stopped", func() error {
		for _, m := range f.Members() {
			get(t.Context(), f, m, "shop") // some of these requests reach the bad revision
		}
		s := status(t, op, "shop")
		if s.Rollout == nil || s.Rollout.Stage != placement.StageStopped {
			return fmt.Errorf("rollout %+v", s.Rollout)
		}
		return nil
	})
	served(t, f, "shop", "good")
	s := status(t, op, "shop")
	tried := 0
	for _, h := range s.Replicas {
		if h.Canary > perigee.Untried {
			tried++
		}
	}
	if s.Live.ID != d.Revision || tried != 1 {
		t.Errorf("%s is live, tried on %d nodes, want %s tried on one: %+v", s.Live.ID, tried, d.Revision, s.Replicas)
	}

	// A failed revision continues only if it is forced.
	if _, err := op.Promote(t.Context(), "shop", d.Revision, admin.DeployOptions{}); err != nil {
		t.Fatal(err)
	}
	served(t, f, "shop", "good")
}

// The rollout advances from one node to its region and then to all nodes, driven only by time.
func TestGoodRevisionRollsOutToAllNodes(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "fra", "wdc")
	policy := perigee.Policy{Warm: map[string]int{"fra": 2, "wdc": 1}}
	deploy(t, f, pack(t, "shop", wasmtest.Answer("one"), policy))
	two := pack(t, "shop", wasmtest.Answer("two"), policy)
	two.Health = "/healthz"
	deploy(t, f, two)
	served(t, f, "shop", "two")
	eventually(t, time.Minute, "over", func() error {
		if s := status(t, f.Operator(), "shop"); s.Rollout != nil {
			return fmt.Errorf("%s", s.Rollout.Text())
		}
		return nil
	})
}

func TestReplacedRevisionNeverReturnsAfterTheRollout(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "wdc")
	policy := perigee.Policy{Warm: map[string]int{"fra": 1, "wdc": 0}} // wdc-1 only stores the function
	for _, body := range []string{"old", "new"} {
		deploy(t, f, pack(t, "shop", wasmtest.Answer(body), policy))
		eventually(t, time.Minute, "over", func() error {
			for _, m := range f.Members() {
				v := m.View()
				fn := v.Desired.Functions["shop"]
				if fn == nil || fn.Live.ID != status(t, f.Operator(), "shop").Live.ID {
					return fmt.Errorf("%s lacks the deploy", m.ID())
				}
				if r := placement.NewRollouts(v).Of(fn, placement.Plan{Replicas: []perigee.NodeID{"fra-1", "wdc-1"}}, ""); r != nil {
					return fmt.Errorf("%s: %s", m.ID(), r.Text())
				}
			}
			return nil
		})
	}
	fra := f.Member("fra-1")
	if err := errors.Join(fra.Stop(), f.Restart(t.Context(), fra)); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		for _, m := range f.Members() {
			if a, _ := get(t.Context(), f, m, "shop"); a.body == "old" {
				t.Fatalf("the replaced revision answered through %s", m.ID())
			}
		}
	}
	served(t, f, "shop", "new")
}

// Without a health path, a node requests a new revision's first route before any client can. A crash or a new
// server error cancels the deploy, unless there is no earlier revision.
func TestDeployProbesFirstRouteOfRevisionWithoutHealthPath(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "fra")
	for _, c := range []struct {
		name, function string
		wasm           []byte
		answer, err    string
	}{
		{"an answer", "shop", wasmtest.Answer("one"), "GET https://shop.localhost/: 200", ""},
		{"the answer of a component", "parts", wasmtest.AnswerComponent("one"), "GET https://parts.localhost/: 200", ""},
		{"an error of its own", "shop", moduleWithStatus(500), "", "nothing was changed: the probe on fra-1 failed: GET https://shop.localhost/: 500"},
		{"an API without a front page", "shop", moduleWithStatus(404), "GET https://shop.localhost/: 404", ""},
		{"an API with a login", "shop", moduleWithStatus(401), "GET https://shop.localhost/: 401", ""},
		{"an error of the first revision", "down", moduleWithStatus(500), "no earlier revision", ""},
		{"an error that replaces another", "down", moduleWithStatus(503), "the serving revision fails there too", ""},
		{"a crash", "shop", wasmtest.Trap(), "", "nothing was changed: the probe on fra-1 failed: GET https://shop.localhost/: guest: trap"},
		{"a crash of the first revision", "hook", wasmtest.Trap(), "no earlier revision", ""},
	} {
		before, _, _ := f.Operator().Function(t.Context(), c.function)
		d, events, err := deployAs(t.Context(), f.Operator(), pack(t, c.function, c.wasm, perigee.Policy{}))
		if c.err != "" {
			if err == nil || !strings.Contains(err.Error(), c.err) {
				t.Errorf("%s: %v, want %s", c.name, err, c.err)
			}
			if live := status(t, f.Operator(), c.function).Live.ID; live != before.Live.ID {
				t.Errorf("%s: %s is live, want %s as before", c.name, live, before.Live.ID)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(events, func(e admin.DeployEvent) bool {
			return e.Step == admin.StepAnswered && strings.Contains(e.Detail, c.answer) && e.Failed == (c.answer == "no earlier revision")
		}) {
			t.Errorf("%s: %+v, want %s", c.name, events, c.answer)
		}
		eventually(t, time.Minute, c.name+" is live", func() error {
			if s := status(t, f.Operator(), c.function); s.Live.ID != d.Revision || (s.Rollout != nil && s.Rollout.Stage == placement.StageStopped) {
				return fmt.Errorf("%s is live: %s", s.Live.ID, s.Rollout.Text())
			}
			return nil
		})
	}
}

// moduleWithStatus returns a module that answers every request with a status.
func moduleWithStatus(status int) []byte {
	var m wasmtest.Module
	set := m.Import("http_handler", "set_status_code", "i:")
	m.Memory(1, 0)
	m.Export("handle_request", 0, m.Func(":I", 0, wasmtest.Const(status), wasmtest.Call(set), wasmtest.Const64(0)))
	m.Export("handle_response", 0, m.Func("ii:", 0))
	return m.Bytes()
}

func TestFirstDeployWithoutStagesWarnsIfModuleDoesNotStart(t *testing.T) {
	t.Parallel()
	var m wasmtest.Module
	m.Memory(1, 0)
	m.Start(m.Func(":", 0, 0x00)) // unreachable
	f := cluster(t, "fra")

	// The node waits only briefly for the probe, so a loaded machine may need another attempt.
	attempt := 0
	wasm := wasmtest.Handler(&m)
	eventually(t, time.Minute, "the deploy warns", func() error {
		attempt++
		fn := pack(t, fmt.Sprint("shop-", attempt), wasm, perigee.Policy{})
		body := fn.Open()
		defer body.Close()

		problem := errors.New("no warning")
		options := admin.DeployOptions{Rollout: placement.RolloutAll}
		_, err := f.Operator().DeployWith(t.Context(), options, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, func(e admin.DeployEvent) {
			if e.Failed && strings.Contains(e.Detail, "during startup") {
				problem = nil
			}
		})
		return errors.Join(err, problem)
	})
}
