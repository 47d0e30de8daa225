//go:build linux

package internet

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee/internal/test/lab"
)

// Provider is the root name server, and has the records that an operator would enter at a DNS provider.
type Provider struct {
	node    *lab.Node
	socket  net.PacketConn
	serving sync.WaitGroup
	records atomic.Pointer[[]dns.RR] // the SOA record comes first
}

func startProvider(l *lab.Lab) (p *Provider, err error) {
	p = &Provider{}
	if p.node, err = l.Node("dns-provider", "fra"); err != nil {
		return nil, err
	}
	if err := p.SetRecords(""); err != nil {
		return nil, err
	}
	if p.socket, err = p.node.ListenPacket(p.node.Addr().String() + ":53"); err != nil {
		return nil, err
	}

	server := &dns.Server{PacketConn: p.socket, Handler: dns.HandlerFunc(p.answer)}
	p.serving.Go(func() { server.ActivateAndServe() })
	return p, nil
}

// SetRecords replaces the operator's records with those of a zone file. Their default TTL is five seconds.
func (p *Provider) SetRecords(zone string) error {
	text := "$TTL 5\n. SOA root.example.net. ops.example.net. 1 60 60 600 2\n" + p.rootHints() + zone + "\n"
	parser := dns.NewZoneParser(strings.NewReader(text), ".", "")
	var records []dns.RR
	for record, ok := parser.Next(); ok; record, ok = parser.Next() {
		records = append(records, record)
	}
	p.records.Store(&records)
	return parser.Err()
}

func (p *Provider) rootHints() string {
	return fmt.Sprintf(". 3600 NS root.example.net.\nroot.example.net. 3600 A %s\n", p.node.Addr())
}

func (p *Provider) answer(w dns.ResponseWriter, query *dns.Msg) {
	records, question := *p.records.Load(), query.Question[0]
	reply := new(dns.Msg).SetReply(query)
	exists := false
	for _, record := range records {
		name, kind := record.Header().Name, record.Header().Rrtype
		exists = exists || dns.IsSubDomain(question.Name, name)
		switch {
		case kind == dns.TypeNS && name != "." && dns.IsSubDomain(name, question.Name):
			reply.Ns = append(reply.Ns, record)
		case strings.EqualFold(name, question.Name) && (kind == question.Qtype || kind == dns.TypeCNAME):
			reply.Answer = append(reply.Answer, record)
		}
	}

	reply.Authoritative = len(reply.Ns) == 0
	if reply.Authoritative && len(reply.Answer) == 0 {
		reply.Ns = records[:1]
		if !exists {
			reply.Rcode = dns.RcodeNameError
		}
	}
	_ = w.WriteMsg(reply) // the resolver asks again
}

// Close stops the name server.
func (p *Provider) Close() {
	p.socket.Close()
	p.serving.Wait()
}
