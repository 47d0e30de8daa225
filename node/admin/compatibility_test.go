package admin

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// answers is a node that responds with a fixed value for each path.
type answers map[string]any

func (a answers) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if a[r.URL.Path] == nil {
		w.WriteHeader(http.StatusNotFound)
	}
	err := json.NewEncoder(w).Encode(a[r.URL.Path])
	return w.Result(), err
}

func TestDeployTakesOverTheRelease(t *testing.T) {
	deployed := func(release string) FunctionStatus {
		m := perigee.Manifest{Compatibility: release, Placement: perigee.Policy{Near: perigee.NearClient}}
		return FunctionStatus{Function: &perigee.Function{Name: "f", Live: &perigee.Revision{ID: perigee.RevisionID(release), Manifest: m}}}
	}
	failed := deployed("0.5")
	failed.Kept, failed.Rollout = []*perigee.Revision{deployed("0.3").Live}, &placement.Rollout{Stage: placement.StageStopped, Before: "0.3"}
	var old NodeStatus
	old.Version, old.Manifests = "0.4.0", 7
	const own, production = "/v1/functions/f", "/v1/functions/shop"
	staging, preview := perigee.Environment{Of: "shop", Name: "staging"}, perigee.Environment{Of: "shop", Name: "preview", Branch: "a"}
	for name, tt := range map[string]struct {
		node        answers
		environment perigee.Environment
		want        string
		assumed     bool
	}{
		"new beside an old node": {node: answers{"/v1/nodes": []NodeStatus{old}}, want: "0.4"},
		"failed rollout":         {node: answers{own: failed}, want: "0.3"},
		"inspected bundle":       {node: answers{own: deployed(""), own + "/compatibility": "0.4"}, want: "0.4"},
		"through an old node":    {node: answers{own: deployed("")}, want: "0.3", assumed: true},
		"new environment":        {node: answers{production: deployed("0.3")}, environment: staging, want: "0.3"},
		"existing environment":   {node: answers{production: deployed("0.3"), own: deployed("0.4")}, environment: staging, want: "0.4"},
		"existing preview":       {node: answers{production: deployed("0.3"), own: deployed("0.4")}, environment: preview, want: "0.3"},
	} {
		got, err := NewClient(tt.node, "test").Compatibility(t.Context(), &perigee.Manifest{Name: "f", Environment: tt.environment})
		if err != nil || got.Release != tt.want || got.Assumed != tt.assumed {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}
