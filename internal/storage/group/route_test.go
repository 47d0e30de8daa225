package group

import (
	"testing"

	"github.com/perigee-edge/perigee"
)

// viewWithHome returns the View of a node that knows a function's primary, but has not heard from any peer.
func viewWithHome(h *perigee.Home) func() *perigee.View {
	v := &perigee.View{Desired: &perigee.Desired{Homes: map[string][]*perigee.Home{function: {h}}}, Observed: &perigee.Observed{}}
	return func() *perigee.View { return v }
}

// The new process of an upgrade knows the primary from the records before it has heard from any peer.
func TestNewProcessWaitsForUnknownPrimary(t *testing.T) {
	view := viewWithHome(&perigee.Home{Node: "ams-1", Standby: "fra-1", Number: homeNumber(nil, newGroupID(1), 2)})
	s := New(Config{Self: claims("fra-1"), View: view, Legacy: func(*Service) Legacy { return nil }, Upgrading: func() bool { return true }})
	defer s.Close()
	if limit := s.retryTimeLimit(function, &retryError{unreachable: true}); limit != failoverWait {
		t.Errorf("a request is retried for %v, want %v", limit, failoverWait)
	}
}
