package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// The lowest latency to each region counts. Nodes that do not respond, send malformed data or are not gateways are
// ignored.
func TestClientLatencyToRegionIsLowestThatItsGatewaysReport(t *testing.T) {
	v := &perigee.View{Observed: &perigee.Observed{Nodes: map[perigee.NodeID]*perigee.Peer{}}}
	for _, id := range []perigee.NodeID{"n-fra-1", "n-fra-2", "n-wdc-1", "n-syd-1", "n-ams-1", "n-lon-1"} {
		p := &perigee.Peer{NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[2:5])}, State: perigee.NodeAlive}
		if id == "n-ams-1" {
			p.State = perigee.NodeDead
		}
		if id != "n-lon-1" {
			p.HTTPS = ":443"
		}
		v.Observed.Nodes[id] = p
	}
	network := netip.MustParsePrefix("198.51.100.0/24")
	d := &clientLatencies{localRTTs: gateways.NewRoundTrips(), self: "n-fra-1", view: func() *perigee.View { return v }, log: slog.New(slog.DiscardHandler)}
	answer := func(from perigee.NodeID, path string) ([]byte, error) {
		switch {
		case path != "/distances":
			t.Errorf("asked %s for %s", from, path)
		case from == "n-fra-2":
			return json.Marshal(map[netip.Prefix]uint32{network: 9000})
		case from == "n-wdc-1":
			return json.Marshal(map[netip.Prefix]uint32{network: 80_000})
		case from == "n-syd-1":
			return []byte("[1]"), nil
		}
		return nil, errors.New("unreachable")
	}
	d.control = func(id perigee.NodeID) http.RoundTripper {
		return member.Peer(func(r *http.Request) (*http.Response, error) {
			body, err := answer(id, r.URL.RequestURI())
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
		})
	}
	client := netip.MustParseAddr("198.51.100.77")
	if got := d.rttByRegion(client); got != nil {
		t.Errorf("before anything is known: %v", got)
	}
	for range 3 {
		d.observe(client, 20*time.Millisecond)
	}
	d.refresh(t.Context())
	got := d.rttByRegion(netip.MustParseAddr("198.51.100.0"))
	if len(got) != 2 || got["fra"] != 9*time.Millisecond || got["wdc"] != 80*time.Millisecond {
		t.Errorf("gathered: %v", got)
	}
	if got := d.rttByRegion(netip.MustParseAddr("203.0.113.1")); len(got) != 0 {
		t.Errorf("another network: %v", got)
	}
}
