package probe

import (
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"testing"

	"github.com/quic-go/quic-go/http3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/dns"
	"github.com/perigee-edge/perigee/placement/ingress"
)

func viewOf(cluster perigee.ClusterID) func() *perigee.View {
	v := &perigee.View{Desired: perigee.NewDesired(perigee.Desired{Cluster: cluster}), Observed: &perigee.Observed{}}
	return func() *perigee.View { return v }
}

func gatewayOf(cluster perigee.ClusterID) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { ingress.AnswerProbe(w, r, viewOf(cluster)) }
}

func TestProbePassesOnlyIfRequestReachesOwnCluster(t *testing.T) {
	backend := httptest.NewServer(gatewayOf("ours"))
	defer backend.Close()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: backend.Listener.Addr().String()})

	for name, test := range map[string]struct {
		handler http.HandlerFunc
		want    error
	}{
		"gateway":         {gatewayOf("ours"), nil},
		"proxy in front":  {proxy.ServeHTTP, nil},
		"another cluster": {gatewayOf("theirs"), errOtherServer},
		"echo":            {func(w http.ResponseWriter, r *http.Request) { maps.Copy(w.Header(), r.Header) }, errOtherServer},
	} {
		t.Run(name, func(t *testing.T) {
			plain, secure := httptest.NewServer(test.handler), httptest.NewTLSServer(test.handler)
			defer plain.Close()
			defer secure.Close()

			socket, err := net.ListenPacket("udp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer socket.Close()
			h3 := &http3.Server{Handler: test.handler, TLSConfig: secure.TLS.Clone()}
			go h3.Serve(socket)
			defer h3.Close()

			for service, addr := range map[ingress.Service]net.Addr{
				ingress.PlainHTTP: plain.Listener.Addr(),
				ingress.HTTPS:     secure.Listener.Addr(),
				ingress.HTTP3:     socket.LocalAddr(),
			} {
				err := Client{"ours"}.Probe(t.Context(), service, netip.MustParseAddrPort(addr.String()), "shop.example")
				if !errors.Is(err, test.want) {
					t.Errorf("%s: got %v, want %v", service, err, test.want)
				}
			}
		})
	}
}

func TestProbePassesOnlyIfNameServerHasZone(t *testing.T) {
	server, err := dns.New(dns.Config{
		View:    viewOf("ours"),
		Choose:  func(*perigee.View, string, netip.Addr) []netip.Addr { return nil },
		Listen:  "127.0.0.1:0",
		Zones:   []string{"fn.example"},
		Servers: []string{"ns1.example"},
	})
	if err != nil {
		t.Fatal(err)
	}
	go server.Run(t.Context())

	for _, service := range []ingress.Service{ingress.DNSOverUDP, ingress.DNSOverTCP} {
		for zone, want := range map[string]error{"fn.example": nil, "other.example": errNotAuthoritative} {
			err := Client{}.Probe(t.Context(), service, netip.MustParseAddrPort(server.Addr()), zone)
			if !errors.Is(err, want) {
				t.Errorf("%s, %s: got %v, want %v", service, zone, err, want)
			}
		}
	}
}
