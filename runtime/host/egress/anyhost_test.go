package egress

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

func TestAnyHostCoversOnlyPublicHTTPOrigins(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	exception, err := origin.ParseNetwork("127.0.0.0/8")
	if err != nil {
		t.Fatal(err)
	}
	resolver := one("listed.test", "127.0.0.1")
	resolver.sets["unlisted.test"], resolver.sets["db.test"] = resolver.sets["listed.test"], resolver.sets["listed.test"]
	resolver.sets["public.test"] = [][]netip.Addr{addrs("93.184.216.34", "127.0.0.1")}
	e := newEgress(t, Config{Resolver: resolver, Guard: Guard{Allow: []origin.Network{exception}}})
	tr := newTransport(t, e, "*", "http://listed.test:"+port, "tcp://db.test:"+port)
	for target, rule := range map[string]string{
		"http://listed.test:" + port:   "",
		"http://unlisted.test:" + port: "loopback", // despite the operator's exception
		"http://127.0.0.1:" + port:     "loopback",
		"http://db.test:" + port:       "loopback",
		"h2c://listed.test:" + port:    "not-listed",
		"http://billing.internal":      "not-listed",
	} {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", target, nil)
		resp, err := tr.RoundTrip(r)
		if err == nil {
			resp.Body.Close()
		}
		if denied, ok := errors.AsType[*DeniedError](err); (rule == "" && err != nil) || (rule != "" && (!ok || denied.Rule != rule)) {
			t.Errorf("%s: got %v, want the rule %q", target, err, rule)
		}
	}
	if _, err := tr.Dial(t.Context(), "unlisted.test:"+port); !errors.As(err, new(*DeniedError)) {
		t.Errorf("a TCP connection got %v", err)
	}
	if got, err := tr.Resolve(t.Context(), "IP", "public.test"); err != nil || len(got) != 1 || got[0] != "93.184.216.34" {
		t.Errorf("the lookup returned %v, %v; want only the public address", got, err)
	}

	// These checks open no connection.
	public := origin.Origin{Scheme: "http", Host: "public.test", Port: 8080}
	if err := errors.Join(tr.checkAllowed(public), e.publicGuard.Check(netip.MustParseAddrPort("93.184.216.34:8080"))); err != nil {
		t.Errorf("a public host is denied: %v", err)
	}
	if newTransport(t, e, "https://*").checkAllowed(public) == nil {
		t.Error(`"https://*" allows plain HTTP`)
	}
}

func TestAnyTCPHostCoversOnlyPublicAddressesOnItsPort(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	resolver := one("listed.test", "127.0.0.1")
	resolver.sets["unlisted.test"] = resolver.sets["listed.test"]
	e := newEgress(t, Config{Resolver: resolver, Guard: Guard{Allow: networks(t, server.Listener.Addr().String())}})
	tr := newTransport(t, e, "tcp://*:"+port, "tcp://listed.test:"+port, "tcp://*:5432")

	conn, err := tr.Dial(t.Context(), "listed.test:"+port)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	_, err = tr.Dial(t.Context(), "unlisted.test:"+port)
	if denied, ok := errors.AsType[*DeniedError](err); !ok || denied.Rule != "loopback" {
		t.Errorf("got %v, want a denial despite the operator's exception", err)
	}

	// These checks open no connection.
	for o, want := range map[origin.Origin]bool{
		{Scheme: origin.TCP, Host: "public.test", Port: 5432}:       true,
		{Scheme: origin.TCP, Host: "public.test", Port: 22}:         false,
		{Scheme: "https", Host: "public.test", Port: 5432}:          false,
		{Scheme: origin.TCP, Host: "main.sql.internal", Port: 5432}: false,
	} {
		if err := tr.checkAllowed(o); (err == nil) != want {
			t.Errorf("%s: got %v", o, err)
		}
	}
}

func TestExceptionsCanCoverAnyHostInDevelopment(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	guard := Guard{Allow: networks(t, server.Listener.Addr().String())}
	e := newEgress(t, Config{Resolver: one("mock.test", "127.0.0.1"), Guard: guard, AllowCoversAnyHost: true})

	r, _ := http.NewRequestWithContext(t.Context(), "GET", "http://mock.test:"+port, nil)
	resp, err := newTransport(t, e, "*").RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()

	// This check opens no connection.
	if e.publicGuard.Check(netip.MustParseAddrPort("127.0.0.2:"+port)) == nil {
		t.Error("an address without an exception is allowed")
	}
}
