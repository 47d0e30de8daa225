package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/freshdns"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
)

// hostResolver is implemented by net.Resolver.
type hostResolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

const concurrentLookups = 16

// checkDNSRecords looks the cluster's hosts up from this machine, as a client would. Before the first deploy, it checks the
// domain's wildcard record.
func checkDNSRecords(ctx context.Context, p *admin.UserClient, domain string) []admin.Problem {
	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout+outageCheckTimeout)
	defer cancel()
	nodes, err := p.Nodes(ctx)
	if err != nil || len(publicGatewayAddrs(nodes)) == 0 {
		return nil // the advice is optional
	}
	functions, err := p.Functions(ctx)
	if err != nil {
		return nil
	}
	hosts := map[string][]string{}
	for _, f := range functions {
		for _, host := range functionHosts(&f) {
			hosts[host] = append(hosts[host], f.Name)
		}
	}
	if len(functions) == 0 {
		hosts["*."+domain] = nil
	}

	// A wrong delegation makes the hosts' lookups time out, so its check must not wait for them.
	lookupCtx, cancelLookups := context.WithTimeout(ctx, dnsLookupTimeout)
	defer cancelLookups()
	var delegation []admin.Problem
	var wg sync.WaitGroup
	wg.Go(func() { delegation = delegationProblems(lookupCtx, freshdns.Resolver{}, nodes) })
	records := dnsRecordProblems(lookupCtx, net.DefaultResolver, nodes, domain, hosts)
	wg.Wait()
	if len(delegation) == 0 && len(records) == 0 {
		return nil
	}

	// The resolver may have cached a delegation that is gone, so all hosts are in doubt after a change to it.
	certs, _ := p.Certs(ctx) // without them, all problems remain hints
	suspects := launchedHosts(functions, certs)
	if len(delegation) == 0 {
		maps.DeleteFunc(suspects, func(host string, _ []string) bool { return records[host].Message == "" })
	}
	confirmOutages(ctx, freshdns.Resolver{}, nodes, domain, suspects, records)

	problems := delegation
	for _, host := range slices.Sorted(maps.Keys(records)) {
		problems = append(problems, records[host])
	}
	return problems
}

// dnsRecordProblems reports the hosts that do not resolve to a node. hosts has the functions of each. The problems leave the
// verdict alone, because a CDN, a load balancer or this machine's resolver can explain them.
func dnsRecordProblems(ctx context.Context, resolver hostResolver, nodes []admin.NodeStatus, domain string, hosts map[string][]string) map[string]admin.Problem {
	names := slices.Sorted(maps.Keys(hosts))
	problems := make([]admin.Problem, len(names))
	var lookups errgroup.Group
	lookups.SetLimit(concurrentLookups)
	for i, host := range names {
		// The built-in name servers answer only for the hosts of functions.
		hasFunction := len(hosts[host]) > 0
		if !certs.IsPublicHost(host) || (!hasFunction && len(nameServersOf(host, nodes)) > 0) {
			continue
		}

		target := ""
		if hasFunction {
			target = manifest.CNAMETarget(hosts[host][0], domain)
		}
		lookups.Go(func() error {
			message := adviseOnHost(ctx, resolver, nodes, host, target)
			problems[i] = admin.Problem{
				Kind:      admin.ProblemDNS,
				Severity:  admin.SeverityInfo,
				Message:   message,
				Functions: hosts[host],
			}
			return nil
		})
	}
	_ = lookups.Wait() // none fails

	byHost := map[string]admin.Problem{}
	for i, p := range problems {
		if p.Message != "" {
			byHost[names[i]] = p
		}
	}
	return byHost
}

// adviseOnHost returns "" if a host resolves only to nodes, even stopped ones, which are a problem of their own.
func adviseOnHost(ctx context.Context, resolver hostResolver, nodes []admin.NodeStatus, host, target string) string {
	found, err := resolver.LookupNetIP(ctx, "ip", manifest.SampleHost(host))
	if failure, ok := errors.AsType[*net.DNSError](err); err != nil && !(ok && failure.IsNotFound) {
		return fmt.Sprintf("the DNS records of %s could not be checked from this machine (%v); they must lead to %v", host, err, publicGatewayAddrs(nodes))
	}
	for i := range found {
		found[i] = found[i].Unmap()
	}

	foreign := slices.DeleteFunc(slices.Clone(found), func(a netip.Addr) bool { return isNodeAddr(a, nodes) })
	if len(foreign) < len(found) {
		foreign = slices.DeleteFunc(foreign, nat64Prefix.Contains)
		if len(foreign) == 0 {
			return ""
		}
		return fmt.Sprintf("%s also resolves to %v, so some visitors may not reach this cluster: delete that record, or add the address to public_addresses if it is a node's", host, foreign)
	}

	isProxied := slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool { return n.Gateway.Proxied })
	if isProxied && len(found) > 0 {
		return fmt.Sprintf("%s resolves to %v, which is right if that is the CDN or proxy in front of %v", host, found, publicGatewayAddrs(nodes))
	}

	advice := adviseOnRecords(host, target, found, nodes)
	if len(found) > 0 {
		advice += "ignore this if that address is your CDN or load balancer"
	}
	return strings.TrimSpace(advice)
}

// nat64Prefix has the addresses that the resolver of an IPv6-only network makes up for IPv4 hosts (RFC 6052).
var nat64Prefix = netip.MustParsePrefix("64:ff9b::/96")

func isNodeAddr(addr netip.Addr, nodes []admin.NodeStatus) bool {
	matches := func(a netip.AddrPort) bool { return a.Addr().Unmap() == addr }
	return slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool {
		listener, _ := netip.ParseAddrPort(n.HTTPS) // invalid for ":443"
		return matches(n.Addr) || matches(listener) || slices.ContainsFunc(n.Public, matches)
	})
}
