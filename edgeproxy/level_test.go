package edgeproxy

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

func TestRevisionOfALaterReleaseClosesItsFunctionWhileItServes(t *testing.T) {
	for _, role := range []string{"live", "candidate", "fallback", "kept"} {
		w := newWorld("fra-1")
		v := w.view.Load()
		fn, later := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
		later.ID, later.Manifest.FeatureLevel = "later", feature.Level+1
		switch role {
		case "live":
			fn.Live = &later
		case "candidate":
			fn.Split = &perigee.Split{Candidate: &later}
		default:
			fn.Kept = []*perigee.Revision{&later}
		}
		if role == "fallback" {
			v.Observed.Nodes["fra-1"].Canaries = map[perigee.RevisionID]perigee.Canary{fn.Live.ID: perigee.CanaryFailed}
		}
		w.set(v.Observed.Nodes, &fn)

		p := newProxy(t, w, "fra-1", votingLocal{}, newMesh())
		p.cfg.Rollout = func(v *perigee.View, fn *perigee.Function) *placement.Rollout {
			return placement.NewRollouts(v).Of(fn, placement.NewPlanner(v).Plan(fn), "")
		}
		client, _ := send(p, request("GET", "/", nil))
		trigger := httptest.NewRecorder()
		p.ServeFunction(trigger, request("GET", "/", nil).WithContext(perigee.WithTrigger(t.Context(), "cron")), Target{Function: "hello"})

		for _, out := range []*httptest.ResponseRecorder{client, trigger} {
			correct := out.Code == http.StatusServiceUnavailable && strings.Contains(out.Body.String(), "later release")
			if role == "kept" {
				correct = out.Code == http.StatusOK
			}
			if !correct {
				t.Errorf("%s: %d %q", role, out.Code, out.Body)
			}
		}
	}
}

func TestWorkerThatIsTooOldRefusesAStaleGateway(t *testing.T) {
	mesh, proxies := newMesh(), map[perigee.NodeID]*Proxy{}
	for id, level := range map[perigee.NodeID]uint32{"syd-1": 0, "fra-1": feature.Level + 1} {
		w := newWorld("syd-1", "fra-1")
		v := w.view.Load()
		fn, live := *v.Desired.Functions["hello"], *v.Desired.Functions["hello"].Live
		live.Manifest.Placement.Pin, live.Manifest.FeatureLevel, fn.Live = []string{"fra"}, level, &live
		w.set(v.Observed.Nodes, &fn)
		proxies[id] = newProxy(t, w, string(id), votingLocal{}, mesh)
		mesh.add(id, proxies[id])
	}

	if out, _ := send(proxies["syd-1"], request("GET", "/", nil)); out.Code != http.StatusServiceUnavailable {
		t.Errorf("%d %q", out.Code, out.Body)
	}
}
