package storechange

import (
	"context"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

type onlyFunction perigee.Manifest

func (m onlyFunction) Functions(context.Context) ([]admin.FunctionStatus, error) {
	return []admin.FunctionStatus{{Function: &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: perigee.Manifest(m)}}}}, nil
}

func TestFunctionThatLosesASharedStoreIsNamed(t *testing.T) {
	page := onlyFunction{Name: "page", State: map[string]perigee.Bucket{"status": {Function: "monitor", ID: "1"}}}
	monitor := func(bucket, id string, allowed ...string) *perigee.Manifest {
		return &perigee.Manifest{Name: "monitor", State: map[string]perigee.Bucket{bucket: {ID: id, AllowedFunctions: &allowed}}}
	}
	shared := monitor("results", "1", "page")
	const lost = "page uses the bucket results of monitor, and its requests to that store will fail"
	for name, tt := range map[string]struct {
		live, next *perigee.Manifest
		want       string
	}{
		"renamed":           {shared, monitor("checks", "1", "p*"), ""},
		"consent withdrawn": {shared, monitor("results", "1"), lost},
		"another ID":        {shared, monitor("results", "2", "page"), lost},
		"removed":           {shared, &perigee.Manifest{}, lost},
		"lost already":      {monitor("results", "1", "blog"), &perigee.Manifest{}, ""},
	} {
		if got := strings.Join(LostAccess(t.Context(), page, tt.live, tt.next), "\n"); got != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}
