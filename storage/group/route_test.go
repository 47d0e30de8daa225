package group

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// viewWithPrimary returns the View of a node that knows a function's primary, but has not heard from any peer.
func viewWithPrimary(h *perigee.Primary) func() *perigee.View {
	v := &perigee.View{Desired: &perigee.Desired{Primaries: map[string][]*perigee.Primary{function: {h}}}, Observed: &perigee.Observed{}}
	return func() *perigee.View { return v }
}

// The new process of an upgrade knows the primary from the records before it has heard from any peer.
func TestUpgradingNodeKeepsRetryingUnreachablePrimaryUntilFailoverTimeout(t *testing.T) {
	view := viewWithPrimary(&perigee.Primary{Node: "ams-1", Standby: "fra-1", Number: claimNumber(nil, newGroupID(1), 2)})
	s := New(Config{Self: claims("fra-1"), View: view, Upgrading: func() bool { return true }})
	defer s.Close()
	if limit := s.retryTimeLimit(Main(function), &retryError{unreachable: true}); limit != failoverWait {
		t.Errorf("a request is retried for %v, want %v", limit, failoverWait)
	}
}

func TestForwardedCallCountsAsTrafficEvenIfItsKindBuildsAnotherRequest(t *testing.T) {
	view := viewWithPrimary(&perigee.Primary{Node: "ams-1", Number: claimNumber(nil, newGroupID(1), 2)})
	s := New(Config{Self: claims("fra-1"), View: view})
	defer s.Close()
	kind, want := &Kind{Forward: func(_, _ *http.Request) {}}, placement.StateOperation{Region: "syd", Trip: true}
	sent := &Call{Kind: kind, Request: httptest.NewRequest(http.MethodGet, "/", nil), operation: &want}
	received := &Call{Kind: kind, Function: function}
	_, err := receive(forwardedRequest(t.Context(), "/sql", sent), func(_, _ string, r *http.Request) (*http.Response, error) {
		received.Request = httptest.NewRequestWithContext(r.Context(), http.MethodPost, "/", nil)
		return s.ServeForwarded(received)
	})
	if received.operation == nil || *received.operation != want {
		t.Errorf("the call counts as %+v; %v", received.operation, err)
	}
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// The primary receives the whole body, but its first response is lost.
func TestOnlyRepeatableCallIsResentAfterLostResponse(t *testing.T) {
	for repeatable, want := range map[bool][]string{true: {"data", "data"}, false: {"data"}} {
		var received []string
		primary := roundTripFunc(func(r *http.Request) (*http.Response, error) {
			body, err := io.ReadAll(r.Body)
			if received = append(received, string(body)); err != nil || len(received) == 1 {
				return nil, errors.New("the response was lost")
			}
			return Respond(r, http.StatusNoContent, http.Header{}, nil), nil
		})
		s := New(Config{
			Self: claims("fra-1"), View: viewWithPrimary(&perigee.Primary{Node: "ams-1", Number: claimNumber(nil, newGroupID(1), 2)}),
			Control:   func(perigee.NodeID) http.RoundTripper { return primary },
			Upgrading: func() bool { return true }, // for the longest retry limit
		})
		t.Cleanup(s.Close)
		var body io.Reader = strings.NewReader("data")
		if !repeatable {
			body = io.MultiReader(body) // a stream: it has no length and cannot be read again
		}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://target/", body)
		if err != nil {
			t.Fatal(err)
		}
		kind := &Kind{PeerPath: "/test", Forward: func(_, _ *http.Request) {}}
		resp, err := s.Route(&Call{Kind: kind, Function: function, Name: "target", Request: r, Repeatable: repeatable})
		if err == nil {
			resp.Body.Close()
		}
		if !slices.Equal(received, want) {
			t.Errorf("repeatable=%v: the primary received %q, want %q", repeatable, received, want)
		}
		if (repeatable && err != nil) || (!repeatable && (err == nil || !strings.Contains(err.Error(), "may or may not have been applied"))) {
			t.Errorf("repeatable=%v: %v", repeatable, err)
		}
	}
}

// The first attempt has taken longer than a request is repeated for a primary that is down.
func TestCallIsRepeatedAfterElectionEvenIfItHasWaitedLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		group := newGroupID(1)
		var view atomic.Pointer[perigee.View]
		elect := func(term uint64) {
			v := viewWithPrimary(&perigee.Primary{Node: "ams-1", Number: claimNumber(nil, group, term)})()
			v.Observed.Nodes = map[perigee.NodeID]*perigee.Peer{"ams-1": {NodeClaims: claims("ams-1"), State: perigee.NodeAlive}}
			view.Store(v)
		}
		elect(2)
		attempts := 0
		primary := roundTripFunc(func(r *http.Request) (*http.Response, error) {
			if attempts++; attempts > 1 {
				return Respond(r, http.StatusNoContent, http.Header{}, nil), nil
			}
			time.Sleep(2 * primaryDownWait)
			elect(3)
			<-r.Context().Done()
			return nil, r.Context().Err()
		})
		s := New(Config{Self: claims("fra-1"), View: view.Load, Control: func(perigee.NodeID) http.RoundTripper { return primary }})
		defer s.Close()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://target/", strings.NewReader("data"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := s.Route(&Call{Kind: &Kind{PeerPath: "/test", Forward: func(_, _ *http.Request) {}}, Function: function, Name: "target", Request: r, Repeatable: true})
		if err != nil || attempts != 2 {
			t.Fatalf("%v after %d attempts", err, attempts)
		}
		resp.Body.Close()
	})
}

func TestCallThatWaitedForAnUpgradeSurvivesTheChangeOfConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, reset := time.Now(), false
		primary := roundTripFunc(func(r *http.Request) (*http.Response, error) {
			switch {
			case time.Since(began) < 2*primaryDownWait:
				return Respond(r, http.StatusMisdirectedRequest, http.Header{}, []byte("the node is restarting")), nil
			case !reset:
				reset = true
				return nil, errors.New("stream reset by the peer")
			}
			return Respond(r, http.StatusNoContent, http.Header{}, nil), nil
		})
		s := New(Config{
			Self: claims("fra-1"), View: viewWithPrimary(&perigee.Primary{Node: "ams-1", Number: claimNumber(nil, newGroupID(1), 2)}),
			Control: func(perigee.NodeID) http.RoundTripper { return primary },
		})
		defer s.Close()
		call := &Call{Kind: &Kind{PeerPath: "/test"}, Function: function, Name: "target", Request: httptest.NewRequest(http.MethodGet, "/", nil), Repeatable: true}
		resp, err := s.Route(call)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	})
}
