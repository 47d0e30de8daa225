package dns

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// buildReply builds the response to a query.
func (s *Server) buildReply(req *dns.Msg, from netip.Addr) *dns.Msg {
	m := new(dns.Msg)
	m.SetReply(req)
	m.Authoritative = true
	m.RecursionAvailable = false
	subnet, rcode := readEDNS(req, m)
	if rcode != dns.RcodeSuccess {
		return errorReply(m, rcode)
	}
	switch {
	case req.Opcode != dns.OpcodeQuery:
		return errorReply(m, dns.RcodeNotImplemented)
	case len(req.Question) != 1:
		return errorReply(m, dns.RcodeFormatError)
	}

	q := req.Question[0]
	if q.Qclass != dns.ClassINET || q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR {
		return errorReply(m, dns.RcodeRefused)
	}
	name := strings.ToLower(strings.TrimSuffix(q.Name, "."))
	zone := s.zoneOf(name)
	if zone == "" {
		return errorReply(m, dns.RcodeRefused)
	}
	s.addAnswerRecords(m, q, name, zone, from, subnet)
	return m
}

// errorReply turns m into a non-authoritative error response.
func errorReply(m *dns.Msg, rcode int) *dns.Msg {
	m.Rcode = rcode
	m.Authoritative = false
	return m
}

// addAnswerRecords fills in the records of a name in a zone.
func (s *Server) addAnswerRecords(m *dns.Msg, q dns.Question, name, zone string, from netip.Addr, subnet *dns.EDNS0_SUBNET) {
	header := func(t uint16, d time.Duration) dns.RR_Header {
		return dns.RR_Header{Name: q.Name, Rrtype: t, Class: dns.ClassINET, Ttl: uint32(d / time.Second)}
	}
	addAddress := func(a netip.Addr, d time.Duration) {
		switch {
		case q.Qtype == dns.TypeA && a.Is4():
			m.Answer = append(m.Answer, &dns.A{Hdr: header(dns.TypeA, d), A: net.IP(a.AsSlice())})
		case q.Qtype == dns.TypeAAAA && a.Is6():
			m.Answer = append(m.Answer, &dns.AAAA{Hdr: header(dns.TypeAAAA, d), AAAA: net.IP(a.AsSlice())})
		}
	}

	view := s.conf.View()
	routeHost := s.routeHostFor(view.Desired, name) // the name itself, its wildcard, or a host whose CNAME target it is
	isHost, isNameServer := routeHost != "", slices.Contains(s.conf.Servers, name)
	records, exists := s.configuredAndChallengeRecords(view, name)
	exists = exists || isHost || s.isApexOrAncestor(view.Desired, name, zone)
	hasGeneratedRecords := isHost || isNameServer || name == zone
	wantsAddress := q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA

	switch {
	case q.Qtype == dns.TypeANY && (hasGeneratedRecords || len(records) > 0): // the minimal answer of RFC 8482
		m.Answer = append(m.Answer, &dns.HINFO{Hdr: header(dns.TypeHINFO, zoneTTL), Cpu: "RFC8482"})
	case q.Qtype == dns.TypeSOA && name == zone:
		m.Answer = append(m.Answer, s.soa(zone, q.Name))
	case q.Qtype == dns.TypeNS && name == zone:
		for _, server := range s.conf.Servers {
			m.Answer = append(m.Answer, &dns.NS{Hdr: header(dns.TypeNS, zoneTTL), Ns: dns.Fqdn(server)})
		}
	case isHost && wantsAddress:
		client := from
		if subnet != nil {
			client, _ = netip.AddrFromSlice(subnet.Address)

			// The scope tells the resolver which other clients may share this answer (RFC 7871).
			subnet.SourceScope = min(subnet.SourceNetmask, clientSubnetBits(client))
		}
		list := s.conf.Choose(view, routeHost, client.Unmap()) // empty if no permitted gateway is available
		for _, a := range list {
			addAddress(a, addressTTL)
		}
		if len(list) == 0 { // the host exists, so let resolvers serve stale data (RFC 8767)
			m.Rcode = dns.RcodeServerFailure
		}
	case isNameServer && wantsAddress:
		nodes := s.nodesOfServer(view, name)
		for _, p := range nodes {
			for _, a := range ingress.NameServerAddrs(p) {
				addAddress(a, addressTTL)
			}
		}
		if len(nodes) == 0 { // unlike an empty answer, this does not displace the parent zone's glue
			m.Rcode = dns.RcodeServerFailure
		}
	case !exists:
		m.Rcode = dns.RcodeNameError
	default:
		for _, rr := range records {
			if rr.Header().Rrtype == q.Qtype {
				rr = dns.Copy(rr)
				rr.Header().Name = q.Name // keep the letter case of the question
				m.Answer = append(m.Answer, rr)
			}
		}
	}

	if len(m.Answer) == 0 && m.Rcode != dns.RcodeServerFailure {
		// BIND caches a negative answer for the TTL of this record (RFC 2308, section 3).
		soa := s.soa(zone, dns.Fqdn(zone))
		soa.Hdr.Ttl = soa.Minttl
		m.Ns = append(m.Ns, soa)
	}
}

// isApexOrAncestor reports whether name is the zone itself, is above a host, or is at or above a name server. Such a name
// exists even if it has no records.
func (s *Server) isApexOrAncestor(desired *perigee.Desired, name, zone string) bool {
	return name == zone || s.hasHostInSubdomain(desired, name) ||
		slices.ContainsFunc(s.conf.Servers, func(server string) bool { return ingress.InZone(server, name) })
}

// nodesOfServer returns the nodes behind the name of a name server. Unless the configuration says otherwise, the nodes
// are dealt out to the names in order, so that every server gives the same answer and the names do not share a node.
func (s *Server) nodesOfServer(v *perigee.View, name string) (out []*perigee.Peer) {
	if id, ok := s.conf.ServerNodes[name]; ok {
		if p := v.Observed.Nodes[id]; p != nil && !v.Desired.Revoked[id] {
			out = append(out, p)
		}
		return out
	}
	names, nodes := []string{}, ingress.NameServers(v, name)
	for _, server := range s.conf.Servers {
		if id, ok := s.conf.ServerNodes[server]; ok {
			nodes = slices.DeleteFunc(nodes, func(p *perigee.Peer) bool { return p.ID == id })
		} else if s.zoneOf(server) != "" {
			names = append(names, server)
		}
	}
	if len(nodes) == 0 {
		if self := v.Observed.Nodes[v.Observed.Self]; self != nil {
			out = append(out, self)
		}
		return out
	}
	slices.Sort(names)
	for i := slices.Index(names, name) % len(nodes); i < len(nodes); i += len(names) {
		out = append(out, nodes[i])
	}
	return out
}

// clientSubnetBits returns the prefix length of the client networks that share an answer.
func clientSubnetBits(a netip.Addr) uint8 {
	if a.Unmap().Is4() {
		return 24
	}
	return 48
}

// soa returns the zone's SOA record. The serial is constant because zone transfers are not supported.
func (s *Server) soa(zone, owner string) *dns.SOA {
	return &dns.SOA{
		Hdr:     dns.RR_Header{Name: owner, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: uint32(zoneTTL / time.Second)},
		Ns:      dns.Fqdn(s.conf.Servers[0]),
		Mbox:    "hostmaster." + dns.Fqdn(zone),
		Serial:  1,
		Refresh: 3600,
		Retry:   600,
		Expire:  86400,
		Minttl:  uint32(negativeTTL / time.Second),
	}
}

// readEDNS parses the EDNS options of a query and adds the matching options to the response. It returns the client
// subnet, if any, whose scope the caller fills in.
func readEDNS(req, m *dns.Msg) (*dns.EDNS0_SUBNET, int) {
	opt := req.IsEdns0()
	if opt == nil {
		return nil, dns.RcodeSuccess
	}
	m.SetEdns0(maxUDPResponseBytes, opt.Do()) // RFC 3225, section 3
	if opt.Version() != 0 {
		return nil, dns.RcodeBadVers
	}
	for _, o := range opt.Option {
		in, ok := o.(*dns.EDNS0_SUBNET)
		if !ok {
			continue
		}
		if !validSubnet(in) {
			return nil, dns.RcodeFormatError
		}
		out := &dns.EDNS0_SUBNET{
			Code:          dns.EDNS0SUBNET,
			Family:        in.Family,
			SourceNetmask: in.SourceNetmask,
			Address:       in.Address,
		}
		m.IsEdns0().Option = append(m.IsEdns0().Option, out)
		if in.SourceNetmask == 0 { // the client opted out of sharing its subnet
			return nil, dns.RcodeSuccess
		}
		return out, dns.RcodeSuccess
	}
	return nil, dns.RcodeSuccess
}

// validSubnet validates a client subnet option according to RFC 7871, section 7.1.2.
func validSubnet(o *dns.EDNS0_SUBNET) bool {
	addr, ok := netip.AddrFromSlice(o.Address)
	if !ok || o.SourceScope != 0 {
		return false
	}
	switch {
	case o.Family == 1:
		addr = addr.Unmap()
		ok = addr.Is4()
	case o.Family == 2:
		ok = addr.Is6()
	default:
		return o.Family == 0 && o.SourceNetmask == 0
	}
	p, err := addr.Prefix(int(o.SourceNetmask))
	return ok && err == nil && p.Addr() == addr
}
