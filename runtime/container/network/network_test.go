package network

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

// fakeResolver resolves every name to the loopback, so no test can reach another machine.
type fakeResolver struct{ queries atomic.Int32 }

func (r *fakeResolver) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	r.queries.Add(1)
	switch {
	case strings.HasPrefix(host, "absent."):
		return nil, &net.DNSError{IsNotFound: true}
	case strings.HasPrefix(host, "slow."):
		return nil, &net.DNSError{IsTimeout: true}
	}
	return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
}

func (r *fakeResolver) LookupSRV(context.Context, string, string, string) (string, []*net.SRV, error) {
	r.queries.Add(1)
	return "", []*net.SRV{{Priority: 1, Weight: 2, Port: 27017, Target: "shard.example.com."}}, nil
}

func (r *fakeResolver) LookupTXT(_ context.Context, name string) ([]string, error) {
	r.queries.Add(1)
	if strings.HasPrefix(name, "long.") {
		return []string{strings.Repeat("x", 1000)}, nil
	}
	return []string{"replicaSet=a"}, nil
}

// newTransport returns the transport of a function whose operator allows only the given servers.
func newTransport(t testing.TB, resolver *fakeResolver, rules []string, allowed ...net.Listener) *egress.Transport {
	var guard egress.Guard
	for _, l := range allowed {
		endpoint, err := origin.ParseNetwork(l.Addr().String())
		must(t, err)
		guard.Allow = append(guard.Allow, endpoint)
	}
	e, err := egress.New(egress.Config{Guard: guard, Resolver: resolver, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	transport, err := e.Transport("shop", rules)
	must(t, err)
	t.Cleanup(transport.Close)
	return transport
}

func newDetached(t testing.TB, resolver *fakeResolver, rules ...string) *Network {
	return &Network{ctx: context.Background(), names: newNameTable(), config: Config{Egress: newTransport(t, resolver, rules)}}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got %.500q, want it to contain %q", got, want)
	}
}

func query(t testing.TB, name string, kind uint16) []byte {
	packet, err := new(dns.Msg).SetQuestion(name+".", kind).Pack()
	must(t, err)
	return packet
}

func TestDNSForwardsOnlyListedNames(t *testing.T) {
	resolver := new(fakeResolver)
	n := newDetached(t, resolver, "tcp://*.example.com:27017")
	for _, c := range []struct {
		name      string
		kind      uint16
		want      string
		forwarded int32
	}{
		{"db.example.com", dns.TypeA, "A\t198.18.0.1", 1},
		{"DB.Example.com", dns.TypeA, "A\t198.18.0.1", 1},
		{"data.example.org", dns.TypeA, "A\t198.18.0.2", 0},
		{"main.sql.internal", dns.TypeA, "A\t198.18.0.3", 0},
		{"0_a-b.tenants.sql.internal", dns.TypeA, "A\t198.18.0.4", 0},
		{"db.example.com", dns.TypeAAAA, "NOERROR", 0},
		{"absent.example.com", dns.TypeA, "NXDOMAIN", 1},
		{"slow.example.com", dns.TypeA, "SERVFAIL", 1},
		{"_mongodb._tcp.db.example.com", dns.TypeSRV, "1 2 27017 shard.example.com.", 1},
		{"db.example.com", dns.TypeTXT, `"replicaSet=a"`, 1},
		{"long.example.com", dns.TypeTXT, "flags: qr tc", 1},
		{"data.example.org", dns.TypeTXT, "NXDOMAIN", 0},
		{"db.example.com", dns.TypeMX, "SERVFAIL", 0},
	} {
		var reply dns.Msg
		must(t, reply.Unpack(n.answer(query(t, c.name, c.kind), dns.MinMsgSize)))
		wantText(t, reply.String(), c.want)
		if got := resolver.queries.Swap(0); got != c.forwarded {
			t.Errorf("%s caused %d queries, want %d", c.name, got, c.forwarded)
		}
	}
}

func TestNamesOnOneServerGetDifferentAddresses(t *testing.T) {
	table := newNameTable()
	shared := []string{"2001:db8::1", "192.0.2.1"}
	a, b := table.assign("a", shared), table.assign("b", shared)
	for i := range 2 * maxNames {
		table.assign(fmt.Sprint(i), nil)
		if table.nameOf(a) != "a" || table.nameOf(b) != "b" {
			t.Fatalf("after %d other names, %s and %s have lost theirs", i, a, b)
		}
	}
	if a.String() != "192.0.2.1" || len(table.addresses) != maxNames {
		t.Errorf("the first name has the address %s, and the table %d names", a, len(table.addresses))
	}
}

func TestPortConflictsAreRefused(t *testing.T) {
	_, err := Attach(nil, Config{Egress: newTransport(t, new(fakeResolver), []string{"http://localhost:8080"}), Port: 8080})
	wantText(t, fmt.Sprint(err), "the container itself uses port 8080")
	_, err = Attach(nil, Config{Egress: newTransport(t, new(fakeResolver), nil), Port: 53})
	wantText(t, fmt.Sprint(err), "port 53 is reserved")
}

func clientHello(t testing.TB, name string) []byte {
	client, server := net.Pipe()
	defer server.Close()
	go tls.Client(client, &tls.Config{ServerName: name}).Handshake()
	_, hello, err := readServerName(server)
	must(t, err)
	return hello
}

func TestServerNameIsFoundInAFragmentedHello(t *testing.T) {
	var records []byte
	for _, b := range clientHello(t, "example.com")[5:] {
		records = append(records, tlsHandshakeRecord, 3, 1, 0, 1, b)
	}
	name, read, err := readServerName(bytes.NewReader(records))
	if name != "example.com" || !bytes.Equal(read, records) {
		t.Errorf("name = %q after %d of %d bytes: %v", name, len(read), len(records), err)
	}
}

func FuzzServerName(f *testing.F) {
	f.Add(clientHello(f, "example.com"))
	f.Fuzz(func(t *testing.T, input []byte) {
		if _, read, _ := readServerName(bytes.NewReader(input)); !bytes.HasPrefix(input, read) {
			t.Error("the server would get other bytes than the client sent")
		}
	})
}

func FuzzDNSQuery(f *testing.F) {
	f.Add(query(f, "db.example.com", dns.TypeA))
	f.Add(query(f, "_x._tcp.example.org", dns.TypeSRV))
	resolver := new(fakeResolver)
	n := newDetached(f, resolver, "fn:billing")
	f.Fuzz(func(t *testing.T, packet []byte) {
		if reply := n.answer(packet, dns.MinMsgSize); len(reply) > dns.MinMsgSize || resolver.queries.Load() > 0 {
			t.Errorf("the reply has %d bytes, and %d queries left the node", len(reply), resolver.queries.Load())
		}
	})
}
