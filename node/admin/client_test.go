package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

// routeless is a node that lacks every route.
type routeless struct{}

func (routeless) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	http.NewServeMux().ServeHTTP(w, r)
	return w.Result(), nil
}

func TestMissingRouteSuggestsUpgradingTheNode(t *testing.T) {
	_, err := NewClient(routeless{}, "test").Domains(t.Context(), "")
	if err == nil || !strings.Contains(err.Error(), "the node runs an earlier release") {
		t.Errorf("got %v", err)
	}
}

func TestRefusedPlanNamesTheNodeThatIsTooOld(t *testing.T) {
	node := NewClient(answers{"/v1/status": Status{Node: "fra-1", Manifests: 13}}, "test")
	_, err := node.Plan(t.Context(), &perigee.Manifest{Name: "f", FeatureLevel: 14})
	if err == nil || !strings.Contains(err.Error(), "the earlier release on fra-1") {
		t.Errorf("got %v", err)
	}

	_, err = node.Plan(t.Context(), &perigee.Manifest{Name: "f"})
	if err == nil || strings.Contains(err.Error(), "earlier release") {
		t.Errorf("a plan that failed for another reason got %v", err)
	}
}
