package admin

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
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

func TestDeployOverOlderDefaultsNeedsConsent(t *testing.T) {
	deployed := func(release string) FunctionStatus {
		rev := &perigee.Revision{ID: perigee.RevisionID("of-" + release), Manifest: perigee.Manifest{Compatibility: release}}
		return FunctionStatus{Function: &perigee.Function{Name: "f", Live: rev}}
	}
	old, current, raised, failed := deployed("0.9"), deployed("0.10"), deployed("0.10"), deployed("0.10")
	raised.Kept = []*perigee.Revision{old.Live}
	failed.Kept = raised.Kept
	failed.Rollout = &placement.Rollout{Stage: placement.StageStopped, Before: old.Live.ID}

	const own, production = "/v1/functions/f", "/v1/functions/shop"
	staging, preview := perigee.Environment{Of: "shop", Name: "staging"}, perigee.Environment{Of: "shop", Name: "preview", Branch: "a"}
	for name, tt := range map[string]struct {
		node        answers
		environment perigee.Environment
		refused     bool
	}{
		"new function":           {node: answers{}},
		"current defaults":       {node: answers{own: current}},
		"older defaults":         {node: answers{own: old}, refused: true},
		"no recorded release":    {node: answers{own: deployed("")}, refused: true},
		"after the first deploy": {node: answers{own: raised}},
		"failed rollout":         {node: answers{own: failed}, refused: true},
		"without production":     {node: answers{}, environment: staging},
		"new environment":        {node: answers{production: old}, environment: staging, refused: true},
		"new preview":            {node: answers{production: old}, environment: preview, refused: true},
		"raised environment":     {node: answers{production: old, own: current}, environment: staging},
		"older environment":      {node: answers{production: current, own: old}, environment: staging, refused: true},
	} {
		for key, refused := range map[string]bool{"": tt.refused, "0.10": false, "0.9": true} {
			m := &perigee.Manifest{Name: "f", Environment: tt.environment, Compatibility: key}
			err := NewClient(tt.node, "test").CheckDefaults(t.Context(), m)
			if (err != nil) != refused || (refused && !strings.Contains(err.Error(), `set compatibility = "0.10"`)) {
				t.Errorf("%s with compatibility = %q: %v", name, key, err)
			}
		}
	}
}
