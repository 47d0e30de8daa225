package adminapi

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// resultsTimeout limits the wait for a gateway's results. Without them, its routes show only the prediction.
const resultsTimeout = 2 * time.Second

// addResults asks the gateways in the routes' entry regions what they have measured.
func (api *Routing) addResults(ctx context.Context, v *perigee.View, function string, routes []placement.RoutePlacement) {
	ctx, cancel := context.WithTimeout(ctx, resultsTimeout)
	defer cancel()
	nodes := v.Observed.ByID()
	results := make([][]placement.RouteResult, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		if n.State == perigee.NodeAlive && slices.ContainsFunc(routes, func(r placement.RoutePlacement) bool { return r.From == n.Region }) {
			asking.Go(func() { results[i] = api.resultsOf(ctx, n.ID, function) })
		}
	}
	asking.Wait()
	for i := range routes {
		r := &routes[i]
		for k, n := range nodes {
			for _, result := range results[k] {
				if n.Region == r.From && result.Route == r.Route {
					r.Results = append(r.Results, result)
				}
			}
		}
		// Of the gateways that agree on a region, the one with the most requests speaks for all.
		slices.SortFunc(r.Results, func(a, b placement.RouteResult) int {
			return cmp.Or(cmp.Compare(a.Clients(), b.Clients()), cmp.Compare(a.Runs, b.Runs), b.Requests-a.Requests)
		})
		r.Results = slices.CompactFunc(r.Results, func(a, b placement.RouteResult) bool { return a.Clients() == b.Clients() && a.Runs == b.Runs })
	}
}

var routeResultsMethod = peercall.Method[string, []placement.RouteResult]{Route: "GET /route-results", Param: "function"}

// resultsOf returns nil if the node does not answer, or runs a release that measures nothing.
func (api *Routing) resultsOf(ctx context.Context, id perigee.NodeID, function string) []placement.RouteResult {
	if id == api.ID() {
		return api.Gateway.RouteResults(function)
	}
	out, err := routeResultsMethod.Send(ctx, api.Control(id), function)
	if err != nil {
		api.Log.Debug("failed to read route results", "peer", id, "err", err)
	}
	return out
}

func (api *Routing) resultsForPeer(_ context.Context, from perigee.NodeClaims, function string) ([]placement.RouteResult, error) {
	return resultsFor(from, api.View().Desired, function, api.Gateway.RouteResults), nil
}

// resultsFor returns the results that a peer may see. They name paths and hosts, so only members within the function's
// residency get them.
func resultsFor(peer perigee.NodeClaims, d *perigee.Desired, function string, read func(string) []placement.RouteResult) []placement.RouteResult {
	fn := d.Functions[function]
	if fn == nil || d.Revoked[peer.ID] {
		return nil
	}
	if _, ok := placement.WithinResidency(fn.Policy().Residency, peer, d.Regions); !ok {
		return nil
	}
	return read(function)
}
