// Package freshdns looks a host up at its authoritative name servers, as a CA does. The machine's resolver would hide a
// new record until its cached answer expires, which often takes an hour. Answers are not authenticated, so they may
// only decide when to try or report something.
package freshdns

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/publicsuffix"
)

// Resolver looks hosts up. The zero value is ready to use.
type Resolver struct {
	// Allow, if set, decides which name servers may be asked. The owner of a domain chooses their addresses.
	Allow func(netip.AddrPort) error
	// Recursive, if set, lists the resolvers that Lookup asks instead, each as "HOST:PORT".
	Recursive []string

	system    *net.Resolver // finds the name servers; nil = the default
	resolvers []string      // the machine's; nil = those of package net
	port      string        // the name servers' port; "" = 53
}

// Answer describes where a host points.
type Answer struct {
	Addrs []netip.Addr  // sorted; empty if the host does not exist
	Via   string        // the aliases and delegations that led there; "" if there are none
	TTL   time.Duration // the longest among the aliases and addresses; 0 if there are none, or it is unknown
}

// Aliases returns the targets of the CNAME records that lead from the host to its addresses, in that order.
func (a Answer) Aliases() (names []string) {
	for step := range strings.FieldsSeq(a.Via) {
		if " "+step != viaDelegation {
			names = append(names, strings.TrimSuffix(step, "."))
		}
	}
	return names
}

const (
	queryTimeout = 2 * time.Second
	maxSteps     = 10 // aliases and delegations
	maxServers   = 3  // tried per step

	viaDelegation = " NS" // in Answer.Via
)

var (
	errNoAnswer     = errors.New("no name server answers")
	errTooManySteps = errors.New("too many aliases and delegations")
)

// Lookup returns the addresses of a host, and all its aliases. It asks the machine's resolvers if the name servers cannot be
// reached.
func (r Resolver) Lookup(ctx context.Context, host string) (answer Answer, err error) {
	name := dns.Fqdn(host)
	if len(r.Recursive) > 0 {
		answer, err = askResolvers(ctx, r.Recursive, name)
	} else if answer, err = r.follow(ctx, name); err != nil {
		answer, err = askResolvers(ctx, r.machineResolvers(), name)
	}

	slices.SortFunc(answer.Addrs, netip.Addr.Compare)
	return answer, err
}

// machineResolvers returns the addresses of the machine's resolvers. Package net knows them on every system, but its lookups
// hide aliases. It reveals the addresses only by dialing them, so this makes a lookup in which every dial fails.
func (r Resolver) machineResolvers() (servers []string) {
	if r.resolvers != nil {
		return r.resolvers
	}

	note := func(_ context.Context, _, server string) (net.Conn, error) {
		if !slices.Contains(servers, server) {
			servers = append(servers, server)
		}
		return nil, errNoAnswer
	}
	_, _ = (&net.Resolver{PreferGo: true, Dial: note}).LookupNS(context.Background(), "invalid.")
	return servers
}

// Outage says why no resolver can find a host.
type Outage int

// The results of Resolver.Outage.
const (
	NoOutage      Outage = iota // the host resolves, or this machine cannot tell
	NoRecord                    // its name servers have no address for it
	SilentServers               // its zone is delegated to servers that do not answer
)

// Outage checks whether a host is missing for everybody, and not just for this machine's resolver.
func (r Resolver) Outage(ctx context.Context, host string) Outage {
	answer, err := r.follow(ctx, dns.Fqdn(host))

	// A socket's deadline can pass before the context notices.
	deadline, limited := ctx.Deadline()
	outOfTime := ctx.Err() != nil || (limited && !time.Now().Before(deadline))

	switch {
	case len(answer.Addrs) > 0 || outOfTime:
		return NoOutage
	case err == nil:
		return NoRecord
	case errors.Is(err, errNoAnswer) && strings.HasSuffix(answer.Via, viaDelegation):
		return SilentServers // the parent has answered, so no firewall here blocks DNS
	}
	return NoOutage
}

// Delegation returns the name servers to which a zone is delegated, or none if it is not. A resolver would return the
// zone's own NS records instead, as Delegation does only for a registered domain.
func (r Resolver) Delegation(ctx context.Context, zone string) (names []string, err error) {
	zone = dns.Fqdn(zone)
	servers := r.serversOfDomain(ctx, zone)
	for range maxSteps {
		reply, err := r.ask(ctx, servers, zone, dns.TypeNS)
		if err != nil {
			return nil, err
		}

		for _, rr := range slices.Concat(reply.Answer, reply.Ns) {
			if ns, ok := rr.(*dns.NS); ok && strings.EqualFold(ns.Hdr.Name, zone) {
				names = append(names, strings.ToLower(strings.TrimSuffix(ns.Ns, ".")))
			}
		}
		if len(names) > 0 || reply.Authoritative {
			slices.Sort(names)
			return slices.Compact(names), nil
		}
		servers = delegationIn(reply)
	}
	return nil, errTooManySteps
}

// follow walks from the name servers of a name's registered domain to its addresses.
func (r Resolver) follow(ctx context.Context, name string) (answer Answer, err error) {
	servers := r.serversOfDomain(ctx, name)
	for range maxSteps {
		reply, err := r.ask(ctx, servers, name, dns.TypeA)
		if err != nil {
			return answer, err
		}

		for _, rr := range reply.Answer {
			answer.TTL = max(answer.TTL, time.Duration(rr.Header().Ttl)*time.Second)
		}
		if alias := aliasOf(name, reply.Answer); alias != "" {
			answer.Via += " " + alias
			name, servers = alias, r.serversOfDomain(ctx, alias)
			continue
		}
		if !reply.Authoritative {
			answer.Via += viaDelegation
			servers = delegationIn(reply)
			continue
		}

		answer.Addrs = addrsIn(reply.Answer)
		if reply.Rcode == dns.RcodeNameError {
			return answer, nil
		}

		// A CA prefers IPv6, so a forgotten AAAA record matters too.
		if reply, err = r.ask(ctx, servers, name, dns.TypeAAAA); err == nil {
			answer.Addrs = append(answer.Addrs, addrsIn(reply.Answer)...)
		}
		return answer, err
	}
	return answer, errTooManySteps
}

// askResolvers returns the answer of the first resolver that has one.
func askResolvers(ctx context.Context, resolvers []string, name string) (Answer, error) {
	client := dns.Client{Timeout: queryTimeout}
servers:
	for _, server := range resolvers {
		var records []dns.RR
		for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
			reply, _, err := client.ExchangeContext(ctx, new(dns.Msg).SetQuestion(name, kind).SetEdns0(dns.DefaultMsgSize, false), server)
			if err != nil || !isUsable(reply) {
				continue servers
			}
			records = append(records, reply.Answer...)
		}

		answer := Answer{Addrs: addrsIn(records)}
		for range maxSteps {
			if name = aliasOf(name, records); name == "" {
				return answer, nil
			}
			answer.Via += " " + name
		}
		return Answer{}, errTooManySteps
	}
	return Answer{}, errNoAnswer
}

func (r Resolver) serversOfDomain(ctx context.Context, name string) (servers []string) {
	domain, err := publicsuffix.EffectiveTLDPlusOne(strings.TrimSuffix(name, "."))
	if err != nil {
		return nil
	}

	found, _ := r.system.LookupNS(ctx, domain+".") // ask reports an empty list
	for _, ns := range found {
		servers = append(servers, ns.Host)
	}
	return servers
}

// ask returns the first usable reply from the servers, which are names or addresses.
func (r Resolver) ask(ctx context.Context, servers []string, name string, kind uint16) (*dns.Msg, error) {
	query := new(dns.Msg).SetQuestion(name, kind).SetEdns0(dns.DefaultMsgSize, false)
	query.RecursionDesired = false
	client := dns.Client{Dialer: &net.Dialer{Resolver: r.system, Timeout: queryTimeout}}
	if r.Allow != nil {
		client.Dialer.Control = func(_, address string, _ syscall.RawConn) error {
			addr, err := netip.ParseAddrPort(address)
			if err != nil {
				return err
			}
			return r.Allow(addr)
		}
	}

	for _, server := range servers[:min(len(servers), maxServers)] {
		reply, _, err := client.ExchangeContext(ctx, query, net.JoinHostPort(server, cmp.Or(r.port, "53")))
		if err != nil || !isUsable(reply) {
			continue
		}
		if reply.RecursionAvailable && !reply.Authoritative {
			continue // some networks redirect all queries to their own resolver
		}
		return reply, nil
	}
	return nil, errNoAnswer
}

func isUsable(reply *dns.Msg) bool {
	return !reply.Truncated && (reply.Rcode == dns.RcodeSuccess || reply.Rcode == dns.RcodeNameError)
}

// aliasOf returns the target of a name's CNAME record, or "".
func aliasOf(name string, records []dns.RR) string {
	for _, rr := range records {
		if alias, ok := rr.(*dns.CNAME); ok && strings.EqualFold(alias.Hdr.Name, name) {
			return strings.ToLower(alias.Target)
		}
	}
	return ""
}

// delegationIn returns the servers of a referral. Glue comes first, because their names may be as new as the delegation.
func delegationIn(reply *dns.Msg) (servers []string) {
	for _, a := range addrsIn(reply.Extra) {
		servers = append(servers, a.String())
	}
	for _, rr := range reply.Ns {
		if ns, ok := rr.(*dns.NS); ok {
			servers = append(servers, ns.Ns)
		}
	}
	return servers
}

func addrsIn(records []dns.RR) (addrs []netip.Addr) {
	for _, rr := range records {
		var ip net.IP
		switch rr := rr.(type) {
		case *dns.A:
			ip = rr.A
		case *dns.AAAA:
			ip = rr.AAAA
		}
		if a, ok := netip.AddrFromSlice(ip); ok {
			addrs = append(addrs, a.Unmap())
		}
	}
	return addrs
}
