package edgeproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

const guestSecret = "hunter2"

// leakingLocal fails with guestSecret in the way that the path names.
func leakingLocal() *fakeLocal {
	local := newLocal(nil)
	local.handler = func(_ context.Context, w http.ResponseWriter, r *http.Request) (Result, error) {
		switch r.URL.Path {
		case "/replay-region":
			w.Header().Set(headerReplay, "region="+guestSecret)
			w.WriteHeader(http.StatusOK)
			return Result{}, nil
		case "/replay-rule":
			w.Header().Set(headerReplay, "region=fra")
			w.Header().Set(headerReplayCache, "/*; "+guestSecret)
			w.WriteHeader(http.StatusOK)
			return Result{}, nil
		case "/late":
			_, _ = io.WriteString(w, "half")
		}
		return Result{}, &GuestError{Kind: Fault(r.URL.Path[1:]), Detail: guestSecret}
	}
	return local
}

func showsSecret(rec *httptest.ResponseRecorder) bool {
	return strings.Contains(fmt.Sprint(rec.Header(), rec.Body), guestSecret)
}

func TestOnlyTheAuthorSeesTheDetailOfAFailure(t *testing.T) {
	paths := []string{"/replay-region", "/replay-rule", "/unknown-kind"}
	for _, kind := range []Fault{FaultTrap, FaultDeadline, FaultMemory, FaultFuel, FaultNoResponse, FaultTooLarge, FaultBad, FaultReturned, FaultBudget} {
		paths = append(paths, "/"+string(kind))
	}

	ca := newCA(t)
	for how, nodes := range map[way][]string{here: {entryID}, quicHop: {entryID + ":absent", workerID}} {
		w, summaries := newWorld(nodes...), make(chan RequestSummary, 1)
		w.change(func(m *perigee.Manifest) { m.Cache.Enabled, m.Receipt, m.ServerTiming = true, ReceiptFull, true })
		p, _ := servingIn(t, w, ca, how, leakingLocal(), func(c *Config) { c.Observe = func(s RequestSummary) { summaries <- s } })

		for who, serve := range map[string]http.HandlerFunc{
			"visitor": p.ServeHTTP,
			"caller": func(w http.ResponseWriter, r *http.Request) {
				p.ServeFunction(w, r.WithContext(perigee.WithCall(r.Context(), 1, "hello")), Target{Function: "hello"})
			},
			"other key": func(w http.ResponseWriter, r *http.Request) { p.ServeFunction(w, r, Target{Function: "hello"}) },
			"author": func(w http.ResponseWriter, r *http.Request) {
				p.ServeFunction(w, r, Target{Function: "hello", Authorized: true})
			},
		} {
			for method, accept := range map[string]string{"GET": "text/plain", "POST": "application/json"} { // through the cache, and past it
				for _, path := range paths {
					r := request(method, path, nil)
					r.Header.Set("Accept", accept)
					r.Header.Set(headerHopAuthorized, "1")
					rec, _ := send(serve, r)
					s := <-summaries

					if showsSecret(rec) != (who == "author") || rec.Code < 500 || !strings.Contains(rec.Body.String(), s.ID) {
						t.Errorf("%s, %s, %s %s: got %d %v %s", how, who, method, path, rec.Code, rec.Header(), rec.Body)
					}
					if s.Failure == nil || !strings.Contains(s.Failure.Message, guestSecret) {
						t.Errorf("%s, %s, %s %s: the summary lacks the detail: %+v", how, who, method, path, s.Failure)
					}
				}
			}
		}
	}
}

func TestDevelopmentGatewayShowsTheDetailOfAFailure(t *testing.T) {
	p := newProxy(t, newWorld("fra-1"), "fra-1", leakingLocal(), newHops(), func(c *Config) { c.Disposable = true })
	if rec, _ := send(p, request("GET", "/trap", nil)); !showsSecret(rec) {
		t.Errorf("got %s", rec.Body)
	}
}

func TestGatewayReadsTheDetailFromAWorkerOfThePreviousRelease(t *testing.T) {
	err := new(requestState).readFault(http.Header{headerHopFault: {string(FaultDeadline)}, headerHopPrivateDetail: {guestSecret}})
	if guest, ok := errors.AsType[*GuestError](err); !ok || guest.Detail != guestSecret {
		t.Errorf("got %v", err)
	}
}

func TestGatewayAsksAWorkerOfThePreviousReleaseForLateFaults(t *testing.T) {
	h := http.Header{}
	new(hopMeta).writeHeaders(h)
	equal(t, "the marker", h.Get(headerHopLateFaults), "1")
}
