package probe

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// clusterOf returns a cluster of gateways at 192.0.2.1 and so on. The first is this node and a name server.
func clusterOf(ids ...perigee.NodeID) *perigee.View {
	nodes := map[perigee.NodeID]*perigee.Peer{}
	for i, id := range ids {
		nodes[id] = &perigee.Peer{
			NodeClaims: perigee.NodeClaims{ID: id, Region: perigee.Region(id[:3])}, State: perigee.NodeAlive,
			Row: perigee.Row{Manifests: feature.Level, HTTPS: "[::]:443", Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), 7443)},
		}
	}
	nodes[ids[0]].DNS, nodes[ids[0]].Zones = ":53", map[string]uint32{"example": 0}
	return &perigee.View{
		Desired:  perigee.NewDesired(perigee.Desired{Domain: "fn.example", Regions: perigee.BuiltinRegions(), Revoked: map[perigee.NodeID]bool{}}),
		Observed: &perigee.Observed{Self: ids[0], Nodes: nodes},
	}
}

func TestReachabilityChangesOnlyAfterTwoEqualProbeResults(t *testing.T) {
	v := clusterOf("fra-1", "syd-1")
	var result error
	c := Checker{
		View:    func() *perigee.View { return v },
		Probe:   func(context.Context, netip.AddrPort) error { return result },
		Publish: func(checks map[string]string) { v.Observed.Nodes["fra-1"].Checks = checks },
	}
	timeout := os.ErrDeadlineExceeded
	for i, step := range []struct {
		result  error
		failing bool
	}{
		{timeout, false}, {nil, false}, {timeout, false}, {timeout, true}, {nil, true}, {timeout, true}, {nil, true}, {nil, false},
		{syscall.ENETUNREACH, false}, {syscall.ENETUNREACH, false}, // the checker lacks this IP version
	} {
		result = step.result
		c.checkAll(t.Context())
		if got := ingress.Failing(v); (len(got) > 0) != step.failing {
			t.Errorf("step %d: %v", i, got)
		}
	}
}

func TestProbeSucceedsOnlyIfServerRespondsWithTLS(t *testing.T) {
	probe := func(l net.Listener, within time.Duration) string {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		return describeFailure(Handshake(ctx, netip.MustParseAddrPort(l.Addr().String())))
	}
	rejectName := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return &tls.Config{}, nil }}
	for what, config := range map[string]*tls.Config{"a gateway": rejectName, "a load balancer with a certificate": nil} {
		s := httptest.NewUnstartedServer(nil)
		s.TLS, s.Config.ErrorLog = config, log.New(io.Discard, "", 0)
		s.StartTLS()
		if got := probe(s.Listener, time.Minute); got != "" {
			t.Errorf("%s: %s", what, got)
		}
		s.Close()
	}
	plain := httptest.NewServer(nil)
	defer plain.Close()
	if got := probe(plain.Listener, time.Minute); got != "no TLS response" {
		t.Errorf("a server without TLS: %q", got)
	}
	stuck, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer stuck.Close()
	if got := probe(stuck, 50*time.Millisecond); got != "timeout" {
		t.Errorf("a port that nobody serves: %q", got)
	}
}
