package deploy

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/state"
)

func TestFirstDeployHealthCheckIgnoresErrorsFromBucketsNotYetCreated(t *testing.T) {
	fn := &perigee.Function{Name: "shop", Live: &perigee.Revision{}}
	v := &perigee.View{Desired: &perigee.Desired{}, Observed: &perigee.Observed{}}
	_, err := state.Home(v, fn.Name)
	summary := "GET /: uncaught exception: Error: KV GET failed: 503 " + err.Error()
	if !probeLackedState(v, fn, summary) {
		t.Error("a new function is blamed for buckets that do not exist yet")
	}
	if probeLackedState(v, fn, "GET /: uncaught exception: TypeError: not a function") {
		t.Error("another exception is hidden")
	}
	v.Desired.Functions = map[string]*perigee.Function{fn.Name: fn}
	if probeLackedState(v, fn, summary) {
		t.Error("the failure of a deployed function is hidden")
	}
}
