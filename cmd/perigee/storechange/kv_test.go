package storechange

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestSplitNamespaceThatTheNodesAcceptIsNamed(t *testing.T) {
	const id = "0f2ac74b498b48028cb68387c421e279"
	worker := func(name string, b perigee.Bucket) perigee.Manifest {
		return perigee.Manifest{Name: name, Source: "a.js", State: map[string]perigee.Bucket{"kv": b}}
	}
	monitor := worker("monitor", perigee.Bucket{ID: id})
	for name, tt := range map[string]struct {
		bucket   perigee.Bucket
		deployed []perigee.Manifest
		want     string
	}{
		"already split": {perigee.Bucket{ID: id}, []perigee.Manifest{monitor, worker("page", perigee.Bucket{})}, "not shared with monitor"},
		"invented ID":   {perigee.Bucket{ID: "x"}, []perigee.Manifest{worker("monitor", perigee.Bucket{ID: "x"})}, "set state.kv.id to another value"},
		"no Worker":     {perigee.Bucket{ID: id}, []perigee.Manifest{worker("monitor", perigee.Bucket{})}, ""},
		"another ID":    {perigee.Bucket{ID: "x"}, []perigee.Manifest{monitor}, ""},
		"shared":        {perigee.Bucket{ID: id, Function: "monitor"}, []perigee.Manifest{monitor}, ""},
	} {
		var functions []admin.FunctionStatus
		for _, m := range tt.deployed {
			functions = append(functions, admin.FunctionStatus{Function: &perigee.Function{Name: m.Name, Live: &perigee.Revision{Manifest: m}}})
		}
		got := strings.Join(UnsharedNamespaces(new(worker("page", tt.bucket)), functions), "\n")
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}
