package runtime_test

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

type closeCounter struct{ atomic.Int64 }

func (c *closeCounter) Close() { c.Add(1) }

func TestWorkOfServicesCountsAsTheGuestsAndEndsWithItsRequest(t *testing.T) {
	const limit, charge = 5e9, 3e9
	var closed closeCounter
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `export default async (request) => {
		for (const _ of request.url.split('?')[1]) await fetch('http://main.sql.internal/run');
		return new Response('done');
	}`, source.Options{})
	spec.Limits.Fuel = limit
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		s := scope.From(req.Context())
		if left := s.FuelLeft(); left > limit || left < limit-charge-1e9 {
			t.Errorf("the service may use %d fuel", left)
		}
		yield, pause := r.ShareCPU()
		yield(req.Context())
		pause()
		s.Resource("connection", func() scope.Resource { return &closed })
		s.Charge(charge, time.Hour)
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	if _, used, err := invoke(t, r, "js", get("/?1")); err != nil || used.Fuel < charge || used.Guest < time.Hour || closed.Load() != 1 {
		t.Errorf("one call: %+v, %v, closed %d times", used, err, closed.Load())
	}
	_, used, err := invoke(t, r, "js", get("/?12"))
	if guest, ok := errors.AsType[*runtime.GuestError](err); !ok || guest.Kind != runtime.GuestFuel || used.Fuel < 2*charge || closed.Load() != 2 {
		t.Errorf("two calls: %+v, %v, closed %d times", used, err, closed.Load())
	}
}
