package freshdns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// serve acts as a resolver with an outdated cache for recursive queries, and as the name server for the others.
func serve(w dns.ResponseWriter, query *dns.Msg) {
	records := []string{"www.shop.example. CNAME app.fn.example.", "app.fn.example. A 192.0.2.2", "app.fn.example. AAAA 2001:db8::2"}
	if query.RecursionDesired {
		records = []string{
			"shop.example. NS ns.example.", "fn.example. NS ns.example.", "ns.example. A 127.0.0.1",
			"www.shop.example. A 192.0.2.1", "gone.shop.example. A 192.0.2.1", "www.unreachable.example. A 192.0.2.3",
		}
	}

	records = append(records, "chain.shop.example. CNAME Brand.Shop.example.", "brand.shop.example. CNAME blog.fn.example.", "blog.fn.example. A 192.0.2.4")

	reply, q := new(dns.Msg).SetReply(query), query.Question[0]
	reply.Authoritative = true
	name := q.Name
	for _, text := range records {
		rr, _ := dns.NewRR(text)
		if h := rr.Header(); strings.EqualFold(h.Name, name) && (h.Rrtype == q.Qtype || h.Rrtype == dns.TypeCNAME) {
			reply.Answer = append(reply.Answer, rr)
			if alias, ok := rr.(*dns.CNAME); ok && query.RecursionDesired {
				name = alias.Target
			}
		}
	}

	switch {
	case strings.HasSuffix(q.Name, "lame.shop.example."):
		referral, _ := dns.NewRR("lame.shop.example. NS gone.example.")
		reply.Authoritative, reply.Ns = false, []dns.RR{referral}
	case q.Name == "intercepted.shop.example.":
		reply.Authoritative, reply.RecursionAvailable = false, true
	}
	_ = w.WriteMsg(reply)
}

func startResolver(t *testing.T) Resolver {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { socket.Close() })
	go dns.ActivateAndServe(nil, socket, dns.HandlerFunc(serve))

	addr := socket.LocalAddr().String()
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("udp", addr) }
	return Resolver{system: &net.Resolver{PreferGo: true, Dial: dial}, resolvers: []string{addr}, port: strings.TrimPrefix(addr, "127.0.0.1:")}
}

func TestLookupBypassesResolverCache(t *testing.T) {
	r := startResolver(t)
	for host, want := range map[string]string{
		"www.shop.example":        "[192.0.2.2 2001:db8::2]",
		"gone.shop.example":       "[]",
		"www.unreachable.example": "[192.0.2.3]",
	} {
		if got, err := r.Lookup(t.Context(), host); err != nil || fmt.Sprint(got.Addrs) != want {
			t.Errorf("%s: got %v, %v, want %s", host, got, err, want)
		}
	}
}

func TestLookupAsksOnlyTheServersThatItMay(t *testing.T) {
	guarded := startResolver(t)
	guarded.Allow = func(netip.AddrPort) error { return errors.ErrUnsupported }
	for name, r := range map[string]Resolver{"guarded": guarded, "recursive": {Recursive: []string{"127.0.0.1:" + guarded.port}}} {
		if got, err := r.Lookup(t.Context(), "www.shop.example"); err != nil || fmt.Sprint(got.Addrs) != "[192.0.2.1]" {
			t.Errorf("%s: got %v, %v, want the resolver's answer", name, got, err)
		}
	}
}

func TestLookupReturnsAllAliasesOrFails(t *testing.T) {
	direct := startResolver(t)
	firewalled := direct
	firewalled.Allow = func(netip.AddrPort) error { return errors.ErrUnsupported }
	for name, r := range map[string]Resolver{"direct": direct, "firewalled": firewalled, "recursive": {Recursive: direct.resolvers}} {
		got, err := r.Lookup(t.Context(), "chain.shop.example")
		if err != nil || fmt.Sprint(got.Aliases(), got.Addrs) != "[brand.shop.example blog.fn.example] [192.0.2.4]" {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
	}

	firewalled.resolvers = []string{}
	if got, err := firewalled.Lookup(t.Context(), "chain.shop.example"); err == nil {
		t.Errorf("got %v, although no server could name the aliases", got)
	}
}

func TestMachineResolversAreKnown(t *testing.T) {
	servers := Resolver{}.machineResolvers()
	if len(servers) == 0 {
		t.Fatal("found none")
	}
	if _, err := netip.ParseAddrPort(servers[0]); err != nil {
		t.Error(err)
	}
}

func TestOutageNeedsProofFromNameServers(t *testing.T) {
	r := startResolver(t)
	for host, want := range map[string]Outage{
		"www.shop.example":         NoOutage,
		"gone.unreachable.example": NoOutage,
		"intercepted.shop.example": NoOutage,
		"gone.shop.example":        NoRecord,
		"www.lame.shop.example":    SilentServers,
	} {
		if got := r.Outage(t.Context(), host); got != want {
			t.Errorf("%s: got %d, want %d", host, got, want)
		}
	}
}

func TestDelegationComesFromParentZone(t *testing.T) {
	r := startResolver(t)
	for zone, want := range map[string]string{"lame.shop.example": "[gone.example]", "gone.shop.example": "[]"} {
		if got, err := r.Delegation(t.Context(), zone); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, %v, want %s", zone, got, err, want)
		}
	}
}
