package egress

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// recordResolver is a Resolver that also finds SRV and TXT records, as *net.Resolver does.
type recordResolver interface {
	LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
	LookupTXT(ctx context.Context, name string) ([]string, error)
}

var srvPrefixPattern = regexp.MustCompile(`^_[a-z0-9-]{1,15}\._tcp\.`)

// Resolve answers a function's DNS query of the type "IP", "SRV" or "TXT". An SRV record has the form "priority weight
// port target". The host must be listed under outbound, with any port, so that queries cannot carry data to other
// domains, unless the function may call any host anyway. Addresses that the function may not reach are left out.
func (t *Transport) Resolve(ctx context.Context, recordType, name string) ([]string, error) {
	service := ""
	if recordType == "SRV" {
		service = srvPrefixPattern.FindString(name)
	}
	host, ports := t.allowedPortsForHost(name[len(service):])
	guard := &t.egress.cfg.Guard
	if len(ports) == 0 && host != "" && recordType == "IP" && slices.ContainsFunc(t.outboundRules, origin.Rule.IsAnyHost) {
		guard, ports = &t.egress.publicGuard, []uint16{443}
	}
	if len(ports) == 0 {
		return nil, t.recordFailure(t.deniedError(truncateForMessage(name), "not-listed", "only hosts that are listed under outbound in perigee.toml can be looked up"))
	}
	ctx, cancel := context.WithTimeout(ctx, t.egress.cfg.Limits.DialTimeout)
	defer cancel()
	switch resolver, ok := t.egress.cfg.Resolver.(recordResolver); {
	case t.egress.cfg.Drill:
		return nil, t.recordFailure(deniedInDrill(host))
	case recordType == "IP":
		return t.reachableAddresses(ctx, guard, host, ports)
	case ok && recordType == "TXT":
		return resolver.LookupTXT(ctx, host)
	case ok && recordType == "SRV":
		_, found, err := resolver.LookupSRV(ctx, "", "", service+host)
		var records []string
		for _, r := range found {
			records = append(records, fmt.Sprintf("%d %d %d %s", r.Priority, r.Weight, r.Port, r.Target))
		}
		return records, err
	}
	return nil, fmt.Errorf("DNS records of type %.10q are not supported", recordType)
}

// allowedPortsForHost returns the canonical form of a host name and the ports with which the function lists it.
func (t *Transport) allowedPortsForHost(name string) (host string, ports []uint16) {
	o, err := origin.FromTCPAddress(net.JoinHostPort(name, "1"))
	if err != nil {
		return "", nil
	}
	for _, rule := range t.outboundRules {
		if o.Scheme, o.Port = rule.Scheme, rule.Port; o.Scheme != origin.Function && !rule.IsAnyHost() && rule.Allows(o) {
			ports = append(ports, o.Port)
		}
	}
	return o.Host, ports
}

func (t *Transport) reachableAddresses(ctx context.Context, guard *Guard, host string, ports []uint16) (reachable []string, err error) {
	addrs, err := t.egress.resolveHost(ctx, host)
	if err != nil {
		return nil, err
	}
	for _, a := range addrs {
		if slices.ContainsFunc(ports, func(port uint16) bool { return guard.Check(netip.AddrPortFrom(a, port)) == nil }) {
			reachable = append(reachable, a.Unmap().String())
		}
	}
	if reachable == nil {
		return nil, t.recordFailure(guard.Check(netip.AddrPortFrom(addrs[0], ports[0])))
	}
	return reachable, nil
}
