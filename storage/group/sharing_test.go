package group

import (
	"fmt"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/viewtest"
)

func TestDeployNeverSplitsANamespaceOrUsesAForbiddenNode(t *testing.T) {
	const id, zeros = "0f2ac74b498b48028cb68387c421e279", "00000000000000000000000000000001"
	w := viewtest.New(perigee.Manifest{
		Name:      "monitor",
		Placement: perigee.Policy{Residency: []string{"eu"}},
		State:     map[string]perigee.Bucket{"results": {ID: id, AllowedFunctions: &[]string{"page"}}, "cache": {ID: zeros}},
	})
	w.AddNodes(0, "fra", "iad")
	old := perigee.Manifest{Name: "old", State: map[string]perigee.Bucket{"status": {}}}
	w.View().Desired.Functions["old"] = &perigee.Function{Name: "old", Live: &perigee.Revision{Manifest: old}}
	for _, tt := range []struct {
		function string
		bucket   perigee.Bucket
		node     perigee.NodeID
		want     string
	}{
		{"page", perigee.Bucket{ID: id}, "fra", `set state.results.allowed_functions = ["page"] in the perigee.toml of monitor, and state.status.function = "monitor" in that of page. For a separate bucket, set state.status.id`},
		{"page", perigee.Bucket{ID: id, Function: "monitor"}, "fra", ""},
		{"page", perigee.Bucket{ID: id, Function: "monitor"}, "iad", "may not be used on iad"},
		{"blog", perigee.Bucket{ID: id, Function: "monitor"}, "fra", "does not let blog"},
		{"page", perigee.Bucket{ID: zeros}, "fra", ""},
		{"old", perigee.Bucket{ID: id}, "fra", ""}, // its bucket is from before IDs were recorded
		{"monitor", perigee.Bucket{ID: id, StoredAs: "results"}, "fra", ""},
	} {
		m := &perigee.Manifest{Name: tt.function, State: map[string]perigee.Bucket{"status": tt.bucket}}
		if err := CheckDeployedStores(w.View(), m, []perigee.NodeID{tt.node}); (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s with %+v on %s: %v", tt.function, tt.bucket, tt.node, err)
		}
	}
}
