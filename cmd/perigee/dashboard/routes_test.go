package dashboard

import (
	"context"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

func fakeRoutes() []placement.RoutePlacement {
	return []placement.RoutePlacement{
		{Route: "GET /products/*", From: "syd", Rate: 31, Runs: "syd", Time: 3e5, Results: []placement.RouteResult{{Host: "shop.example.com", Runs: "syd", Median: 12e6}}},
		{
			Route: "POST /checkout", From: "syd", Rate: 2, Trips: []placement.RoundTrips{{To: []string{"host:db.example.com:5432"}, Count: 5}},
			Runs: "wdc", Time: 669e6, Saved: 581e6, Rule: `forbid = ["fra"]`, RuleCost: 410e6,
		},
		{Route: "GET /cart", From: "syd", Rate: 1, Runs: "wdc", Time: 214e6, Saved: 642e6, Results: []placement.RouteResult{{Runs: "wdc", Median: 230e6}}},
	}
}

func (c *fakeCluster) Routes(context.Context, string) (admin.Routes, error) {
	return admin.Routes{Measured: true, Routes: fakeRoutes()}, c.call()
}

func TestPlacementTabShowsRoutesAndCostOfRule(t *testing.T) {
	serve(t, newFakeCluster(3, 2), Config{}).expect("/functions/checkout/placement?lose=fra", "POST /checkout", "5 to host:db.example.com:5432", "581 ms", "costs up to 410 ms", "from Sydney",
		"669 ms on the network, predicted", "12 ms measured for shop.example.com", "642 ms predicted")
}

// The license of the table of countries requires the credit wherever clients' regions appear.
func TestPagesCreditTheTableOfCountries(t *testing.T) {
	serve(t, newFakeCluster(3, 2), Config{}).expect("/functions/checkout/placement", "Clients in", "IP Geolocation by DB-IP")
}
