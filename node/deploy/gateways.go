package deploy

import (
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// checkKeepsGateways refuses a function whose routes and residency would leave no gateway that may hold the key of a host which
// it shares, or of a wildcard certificate. A host that is offline already does not count.
func checkKeepsGateways(v *perigee.View, next *perigee.Function) error {
	if len(next.Policy().Residency) == 0 {
		return nil
	}

	after := withFunction(v.Desired, next)
	before := ingress.UnservedHosts(v)
	for _, u := range ingress.UnservedHosts(&perigee.View{Desired: after, Observed: v.Observed}) {
		if slices.ContainsFunc(before, func(b ingress.UnservedHost) bool { return b.Host == u.Host }) {
			continue
		}
		if u.Wildcard != "" {
			return fmt.Errorf("with the residency of %s, no gateway could hold the key of %s, which other hosts need: use a host outside that wildcard",
				next.Name, u.Wildcard)
		}

		for other := range after.At(u.Host) {
			if other.Name != next.Name {
				return fmt.Errorf("with the residency of %s, no gateway could hold the key of %s, which the function %s also serves: "+
					"use another host, or allow a region with a gateway in both residencies", next.Name, u.Host, other.Name)
			}
		}
	}
	return nil
}

// withFunction returns d as it would be with next. Routes that another function has claimed stay with that function.
func withFunction(d *perigee.Desired, next *perigee.Function) *perigee.Desired {
	fn := *next
	for _, r := range next.Routes(d.Domain) {
		isSameRoute := func(theirs perigee.Route) bool { return theirs.Host == r.Host && theirs.Path == r.Path }
		for other := range d.At(r.Host) {
			if other.Name != fn.Name && slices.ContainsFunc(other.Routes(d.Domain), isSameRoute) {
				fn.Contested = append(fn.Contested, perigee.ContestedRoute{Route: r, Owner: other.Name})
			}
		}
	}

	proposed := *d
	proposed.Functions = map[string]*perigee.Function{}
	maps.Copy(proposed.Functions, d.Functions)
	proposed.Functions[fn.Name] = &fn
	return perigee.NewDesired(proposed)
}
