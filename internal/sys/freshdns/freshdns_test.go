package freshdns

import (
	"context"
	"fmt"
	"net"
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

	reply, q := new(dns.Msg).SetReply(query), query.Question[0]
	reply.Authoritative = true
	for _, text := range records {
		rr, _ := dns.NewRR(text)
		if h := rr.Header(); h.Name == q.Name && (h.Rrtype == q.Qtype || h.Rrtype == dns.TypeCNAME) {
			reply.Answer = append(reply.Answer, rr)
		}
	}
	_ = w.WriteMsg(reply)
}

func TestLookupBypassesResolverCache(t *testing.T) {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	go dns.ActivateAndServe(nil, socket, dns.HandlerFunc(serve))

	addr := socket.LocalAddr().String()
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("udp", addr) }
	r := Resolver{system: &net.Resolver{PreferGo: true, Dial: dial}, port: strings.TrimPrefix(addr, "127.0.0.1:")}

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
