package runtime_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestTimersAreInputsAndStorageCallsAreNot(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `export default async request => {
		const read = () => fetch('http://kv.state.internal/key');
		await read();
		await read();
		await new Promise(resolve => setTimeout(resolve, 500)); // a busy machine can pass a short timer while setting it
		await read();
		await request.text();
		await read();
		return new Response('done');
	}`, source.Options{})
	var inputs []uint64
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		inputs = append(inputs, scope.From(req.Context()).Inputs())
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	if _, _, err := invoke(t, r, "js", httptest.NewRequest(http.MethodPost, "/", strings.NewReader("body"))); err != nil {
		t.Fatal(err)
	}
	if len(inputs) != 4 || inputs[1] != 0 || len(slices.Compact(slices.Clone(inputs))) != 3 {
		t.Errorf("the inputs before each read are %v; want none at first, then more after the timer and after the body", inputs)
	}
}
