package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

const (
	internalSuffix = ".internal"

	maxLookups     = 64 // concurrent queries over UDP; the others wait in the socket
	recordTTL      = 30 // seconds
	dnsIdleTimeout = 30 * time.Second
	maxTXTString   = 255 // bytes
)

func (n *Network) serveDNSPackets(conn net.PacketConn) {
	var lookups errgroup.Group
	lookups.SetLimit(maxLookups)
	defer lookups.Wait()
	for {
		query := make([]byte, 1500)
		size, client, err := conn.ReadFrom(query)
		if err != nil {
			return
		}
		lookups.Go(func() error {
			if reply := n.answer(query[:size], dns.MinMsgSize); reply != nil {
				_, _ = conn.WriteTo(reply, client) // the client repeats its query
			}
			return nil
		})
	}
}

func (n *Network) serveDNSStream(conn *net.TCPConn) {
	messages := dns.Conn{Conn: conn}
	for {
		_ = conn.SetDeadline(time.Now().Add(dnsIdleTimeout))
		query, err := messages.ReadMsgHeader(nil)
		if err == nil {
			_, err = messages.Write(n.answer(query, dns.MaxMsgSize))
		}
		if err != nil {
			return
		}
	}
}

// answer returns the reply to a query, or nil if it is not a valid one.
func (n *Network) answer(packet []byte, maxBytes int) []byte {
	var query, reply dns.Msg
	if err := query.Unpack(packet); err != nil || query.Response || len(query.Question) != 1 {
		return nil
	}
	records, err := n.lookUp(query.Question[0])
	reply.SetReply(&query)
	reply.RecursionAvailable, reply.Answer = true, records
	if notFound, ok := errors.AsType[*net.DNSError](err); ok && notFound.IsNotFound {
		reply.Rcode = dns.RcodeNameError
	} else if err != nil {
		n.log(err)
		reply.Rcode = dns.RcodeServerFailure
	}
	reply.Truncate(maxBytes)
	packed, _ := reply.Pack() // nil after an error
	return packed
}

var errNoSuchName = &net.DNSError{Err: "no such host", IsNotFound: true}

func (n *Network) lookUp(q dns.Question) (records []dns.RR, err error) {
	name := strings.ToLower(strings.TrimSuffix(q.Name, "."))
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET, Ttl: recordTTL}
	switch q.Qtype {
	case dns.TypeA:
		address, err := n.addressOf(name)
		if err != nil {
			return nil, err
		}
		return []dns.RR{&dns.A{Hdr: header, A: address.AsSlice()}}, nil
	case dns.TypeAAAA, dns.TypeCNAME, dns.TypeHTTPS: // the node reaches IPv6 hosts for the program
		return nil, nil
	case dns.TypePTR:
		return nil, errNoSuchName
	}
	found, err := n.config.Egress.Resolve(n.ctx, dns.Type(q.Qtype).String(), name)
	if errors.As(err, new(*egress.DeniedError)) {
		n.log(err)
		return nil, errNoSuchName // unlike a server failure, this is not retried
	}
	for _, text := range found {
		if q.Qtype == dns.TypeTXT {
			records = append(records, txtRecord(header, text))
			continue
		}
		srv := &dns.SRV{Hdr: header}
		if _, err := fmt.Sscan(text, &srv.Priority, &srv.Weight, &srv.Port, &srv.Target); err != nil {
			return nil, fmt.Errorf("invalid SRV record of %s: %w", name, err)
		}
		srv.Target = dns.Fqdn(srv.Target)
		records = append(records, srv)
	}
	return records, err
}

func txtRecord(header dns.RR_Header, text string) dns.RR {
	record := &dns.TXT{Hdr: header}
	for part := range slices.Chunk([]byte(text), maxTXTString) {
		record.Txt = append(record.Txt, strings.ReplaceAll(string(part), `\`, `\\`))
	}
	return record
}

// addressOf returns the address that stands for a name. A name that the manifest does not list gets one too, without a
// query that could carry data out. The denial then comes with the connection, whose port and protocol complete the advice.
func (n *Network) addressOf(name string) (netip.Addr, error) {
	o, err := origin.FromTCPAddress(net.JoinHostPort(name, "1"))
	if err != nil {
		return netip.Addr{}, errNoSuchName
	}
	if isLocalhost(o) {
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	}
	rules := n.config.Egress.Rules()
	listed := slices.ContainsFunc(rules, func(r origin.Rule) bool {
		return r.IsAnyHost() || (r.Scheme != origin.Function && r.Allows(origin.Origin{Scheme: r.Scheme, Host: o.Host, Port: r.Port}))
	})
	if !listed || strings.HasSuffix(o.Host, internalSuffix) {
		return n.names.assign(o.Host, nil), nil
	}
	actual, err := n.config.Egress.Resolve(n.ctx, "IP", o.Host)
	if err != nil && !errors.As(err, new(*egress.DeniedError)) {
		return netip.Addr{}, err
	}
	actual = slices.DeleteFunc(actual, func(address string) bool { // a listed address must keep its own rules
		return slices.ContainsFunc(rules, func(r origin.Rule) bool { return r.Host == address })
	})
	return n.names.assign(o.Host, actual), nil
}
