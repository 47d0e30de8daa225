package gateways

import (
	"net/netip"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
)

func TestArrivalsCountNetworksThatDNSWouldSendMuchNearer(t *testing.T) {
	places := []*perigee.Point{{Lat: 50.1, Lon: 8.7}, {Lat: 40.7, Lon: -74}, {Lat: -33.9, Lon: 151.2}, nil} // Frankfurt, New York, Sydney
	c := New(Config{Self: "wdc-1", Locate: func(a netip.Addr) geo.Place { return geo.Place{Point: places[a.As4()[2]]} }})
	now := time.Now()
	for network := range byte(len(places)) {
		for host := range byte(50) {
			c.NoteArrival("x", netip.AddrFrom4([4]byte{198, 18, network, host}), "wdc", now)
		}
	}
	c.NoteArrival("x", netip.MustParseAddr("10.0.0.1"), "wdc", now)
	if got := c.Arrivals(view(), now); got.Networks != 3 || got.Distant != 1 || got.Extra < 70*time.Millisecond || got.Extra > 120*time.Millisecond {
		t.Errorf("got %+v, want one of three networks to cross the Atlantic", got)
	}
	outage := view()
	outage.Observed.Nodes["fra-1"].State, outage.Observed.Nodes["ams-1"].State = perigee.NodeDead, perigee.NodeDead
	if got := c.Arrivals(outage, now); got.Distant != 0 {
		t.Errorf("without a nearer gateway: %+v", got)
	}
	if got := c.Arrivals(view(), now.Add(2*arrivalMaxAge)); got != (Arrivals{}) {
		t.Errorf("after two hours: %+v", got)
	}
}
