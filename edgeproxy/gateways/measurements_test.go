package gateways

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
)

func TestMeasuredLatencyOverridesWrongClientLocation(t *testing.T) {
	type rtts = map[perigee.Region]time.Duration
	const ms = time.Millisecond
	frankfurt, nairobi := perigee.Point{Lat: 50.1, Lon: 8.7}, perigee.Point{Lat: -1.3, Lon: 36.8}
	for _, c := range []struct {
		what     string
		at       perigee.Point
		measured rtts
		want     []byte // the last bytes of all addresses that are ever returned: 1 = wdc, 2 = fra, 3 = ams
	}{
		{"a slow last mile", frankfurt, rtts{"fra": 60 * ms}, []byte{2, 3}},
		{"too far from Frankfurt, so some try Washington", frankfurt, rtts{"fra": 110 * ms}, []byte{1, 2, 3}},
		{"Washington is near, and unmeasured Amsterdam cannot be", frankfurt, rtts{"fra": 110 * ms, "wdc": 5 * ms}, []byte{1}},
		{"Washington was no better", frankfurt, rtts{"fra": 110 * ms, "wdc": 200 * ms}, []byte{2, 3}},
		{"far from all gateways, as the location says", nairobi, rtts{"fra": 120 * ms}, []byte{2, 3}},
	} {
		choose := New(Config{Self: "wdc-1", Locate: func(netip.Addr) geo.Place { return geo.Place{Point: &c.at} },
			Measured: func(netip.Addr) rtts { return c.measured }})
		v, seen := view(), map[byte]bool{}
		for range 200 {
			for _, a := range choose.Addrs(v, "x", netip.MustParseAddr("198.51.100.1")) {
				seen[a.As4()[3]] = true
			}
		}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.what, got, c.want)
		}
	}
}
