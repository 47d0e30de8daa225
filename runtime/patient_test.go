package runtime_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
)

// patientTimeout also limits the startup of these programs.
const patientTimeout = time.Second

func (f *residentFixture) loadPatient(id perigee.RevisionID, spec runtime.Spec) {
	spec.Patient, spec.Limits.Timeout = true, perigee.Duration(patientTimeout)
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		select {
		case <-time.After(patientTimeout * 3 / 2):
			return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	})
	f.loadSpec(id, spec)
}

func isOutOfCPUTime(err error) bool {
	guest, ok := errors.AsType[*runtime.GuestError](err)
	return ok && guest.Kind == runtime.GuestDeadline && strings.Contains(guest.Detail, "CPU time")
}

func TestPatientRequestMayWaitButNotSpin(t *testing.T) {
	const script = `export default { async fetch(request) {
		while (request.url.endsWith('/spin'));
		return new Response(String((await fetch('http://origin/')).status));
	} }`
	for _, isolation := range []string{"request", "shared", "single"} {
		t.Run(isolation, func(t *testing.T) {
			if isolation != "request" {
				need.Long(t)
			}
			t.Parallel()
			f := newResidentFixture(t, 0)
			spec := programSpec(t, "index.js", script, source.Options{Single: isolation == "single"}, nil)
			spec.Isolation = isolation
			f.loadPatient("a", spec)
			f.expect("a", "key", "/wait", "204")
			if _, _, err := f.invoke(t.Context(), "a", "key", get("/spin")); !isOutOfCPUTime(err) {
				t.Errorf("an infinite loop ended with %v", err)
			}
			trigger, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			if _, _, err := f.invoke(trigger, "a", "other", get("/wait")); err == nil {
				t.Error("a request with a deadline has outlasted the timeout")
			}
		})
	}
}

func TestPatientRequestMayNotQueryWithoutEnd(t *testing.T) {
	t.Parallel()
	f := newResidentFixture(t, 0)
	spec := programSpec(t, "index.js", `export default { async fetch() {
		for (let i = 0; i < 200; i++) await fetch('http://database/');
		return new Response('done');
	} }`, source.Options{}, nil)
	spec.Patient, spec.Limits.Timeout = true, perigee.Duration(patientTimeout)
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		time.Sleep(patientTimeout / 20)                   // stands for a slow query
		scope.From(r.Context()).Charge(0, patientTimeout) // however long the sleep has taken
		return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
	})
	f.loadSpec("a", spec)
	if _, _, err := f.invoke(t.Context(), "a", "", get("/")); !isOutOfCPUTime(err) {
		t.Errorf("a loop of slow queries ended with %v", err)
	}
}

func TestPatientObjectIsResetByItsCPUTime(t *testing.T) {
	t.Parallel()
	f := newResidentFixture(t, 0)
	script := strings.Replace(roomScript, "nothing() {}", "log() { console.log('a line') }\nspin() { for (;;); }", 1)
	f.loadPatient("rooms", javaScriptSpec(t, script, source.Options{Classes: []string{"Room"}, Platform: source.Platform{
		Modules: []string{"namespaces"},
		Data:    map[string]any{"config": map[string]any{"namespaces": map[string]string{"Room": "Room"}}},
	}}))
	f.logStall = make(chan struct{}) // The guest counts as running meanwhile, as it does when the machine gives it no CPU.
	time.AfterFunc(2*patientTimeout, func() { close(f.logStall) })
	room := f.startRoom("room", nil)
	room.mustCall("log")
	if err := room.call("spin"); !isOutOfCPUTime(err) {
		t.Errorf("an infinite loop ended with %v", err)
	}
}
