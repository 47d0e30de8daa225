package traffic

import (
	"net/http"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// This file finds the 5xx responses that one client brings upon itself, such as those of a scanner or a monitor.

// minWitnessSlots is the shortest period in which the successes of other clients are looked for.
const minWitnessSlots = 4

// slotClients summarizes the clients of one slot in a fixed size.
type slotClients struct {
	Served  uint64   `json:"served,omitzero"` // a set, with one bit for each client
	Failed  uint64   `json:"failed,omitzero"`
	Failing majority `json:"failing,omitzero"` // the client with most 5xx responses
	Probing majority `json:"probing,omitzero"` // the client with most 404 responses
}

// majority finds the client with more than half of some requests, if there is one (Boyer and Moore's majority vote).
type majority struct {
	Client uint16 `json:"client"`
	Lead   uint32 `json:"lead"` // its requests that no request of another client has offset
}

func (m *majority) add(other majority) {
	switch {
	case m.Client == other.Client:
		m.Lead += other.Lead
	case m.Lead >= other.Lead:
		m.Lead -= other.Lead
	default:
		m.Client, m.Lead = other.Client, other.Lead-m.Lead
	}
}

func (s *slotClients) add(r *FinishedRequest) {
	bit := uint64(1) << (r.Client % 64)
	switch {
	case r.Outcome == reqctx.Failed:
		s.Failed |= bit
		s.Failing.add(majority{r.Client, 1})
	case r.Status == http.StatusNotFound:
		s.Probing.add(majority{r.Client, 1})
	case r.succeeded():
		s.Served |= bit
	}
}

func (s *slotClients) merge(other slotClients) {
	s.Served |= other.Served
	s.Failed |= other.Failed
	s.Failing.add(other.Failing)
	s.Probing.add(other.Probing)
}

// withoutExcused returns a copy of a function's merged counts without the failures that only show one client's fault.
func withoutExcused(routes []RouteCounts) []RouteCounts {
	rest := slices.Clone(routes)
	whole := slices.IndexFunc(routes, func(c RouteCounts) bool { return c.IsFunction() })
	if whole < 0 {
		return rest
	}

	// A group and the function lose at least the failures that their routes lose.
	var ofRoutes [numSlots]uint32
	ofMembers := map[string][numSlots]uint32{}
	for i := range routes {
		if c := &routes[i]; c.Exact {
			excused, group := c.excused(&routes[whole]), groupOf(c.Name)
			ofRoutes = sumOfSlots(ofRoutes, excused)
			ofMembers[group] = sumOfSlots(ofMembers[group], excused)
		}
	}
	for i := range routes {
		if i != whole {
			rest[i].dropFailures(routes[i].excused(&routes[whole]), ofMembers[routes[i].Name])
		}
	}

	// Clients that succeed elsewhere do not excuse a route that has stopped working for its only caller.
	var own [numSlots]uint32
	if !slices.ContainsFunc(rest, func(c RouteCounts) bool { return c.Exact && c.Worked && c.failures().Errors >= MinErrors }) {
		own = routes[whole].excused(&routes[whole])
	}
	rest[whole].dropFailures(own, ofRoutes)
	return rest
}

// excused returns the failures of the client that has three quarters of them, by slot, unless they may be the function's fault.
func (c *RouteCounts) excused(function *RouteCounts) (excused [numSlots]uint32) {
	suspect := c.clients(numSlots).Failing
	if suspect.Client == 0 || 2*uint64(suspect.Lead) < c.failures().Errors {
		return excused
	}

	prober := function.clients(numSlots).Probing
	isScan := !c.Worked && prober.Client == suspect.Client && prober.Lead >= MinErrors
	isHarmless := c.OnlyOwn503 || c.servesOthers() || (isScan && function.servesOthers())
	if !isHarmless {
		return excused
	}

	for i := range c.Slots {
		if m := c.Clients[i].Failing; m.Client == suspect.Client && m.Lead > 0 {
			excused[i] = (c.Slots[i][Failed] + m.Lead) / 2 // its lead, and half of the failures that offset each other
		}
	}
	return excused
}

// servesOthers reports whether a client has succeeded and never failed, either just now or since the failures began.
func (c *RouteCounts) servesOthers() bool {
	firstFailure := numSlots - 1
	for firstFailure > minWitnessSlots && c.Slots[firstFailure][Failed] == 0 {
		firstFailure--
	}

	// A success in the slot of the first failure may have preceded it.
	recent := c.clients(firstFailure)
	return recent.Served&^recent.Failed != 0
}

// clients merges the latest slots.
func (c *RouteCounts) clients(slots int) (sum slotClients) {
	for _, s := range c.Clients[:slots] {
		sum.merge(s)
	}
	return sum
}

// dropFailures removes the larger of two numbers of failures from each slot.
func (c *RouteCounts) dropFailures(own, ofMembers [numSlots]uint32) {
	for i := range c.Slots {
		c.Slots[i][Failed] -= min(max(own[i], ofMembers[i]), c.Slots[i][Failed])
	}
}

func sumOfSlots(a, b [numSlots]uint32) [numSlots]uint32 {
	for i := range a {
		a[i] += b[i]
	}
	return a
}

// groupOf returns the name of a route's group.
func groupOf(route string) string { return route[:strings.LastIndexByte(route, '/')+1] + "*" }
