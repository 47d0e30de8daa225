package runtime_test

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/lang/engine/enginetest"
	"github.com/perigee-edge/perigee/internal/sys/scope"
	"github.com/perigee-edge/perigee/runtime"
)

var errLostRead = errors.New("the read was lost")

type closedGate struct{}

func (closedGate) Holds() bool                 { return true }
func (closedGate) Await(context.Context) error { return errLostRead }

func TestResponseIsWithheldAfterALostRead(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `export default async () => {
		await fetch('http://main.sql.internal/run');
		return new Response('unconfirmed');
	}`, source.Options{})
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		if s := scope.From(req.Context()); s.Gated {
			s.SetGate(closedGate{})
		}
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	if _, used, err := invoke(t, r, "js", get("/")); !errors.Is(err, errLostRead) || used.Sent {
		t.Errorf("usage = %+v, error = %v", used, err)
	}
}
