package main

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/cluster/routehost"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/webcert"
)

// hostResolver is implemented by net.Resolver.
type hostResolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

const concurrentLookups = 16

// checkDNSRecords looks the cluster's hosts up from this machine, as a client would. Before the first deploy, it checks the
// domain's wildcard record.
func checkDNSRecords(ctx context.Context, p *admin.Person, domain string) []admin.Problem {
	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout)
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
	problems := dnsRecordProblems(ctx, net.DefaultResolver, nodes, domain, hosts)
	return append(problems, delegationProblems(ctx, net.DefaultResolver, nodes)...)
}

// dnsRecordProblems reports the hosts that do not resolve to a node. hosts has the functions of each. The problems leave the
// verdict alone, because a CDN, a load balancer or this machine's resolver can explain them.
func dnsRecordProblems(ctx context.Context, resolver hostResolver, nodes []admin.NodeStatus, domain string, hosts map[string][]string) []admin.Problem {
	names := slices.Sorted(maps.Keys(hosts))
	problems := make([]admin.Problem, len(names))
	var lookups errgroup.Group
	lookups.SetLimit(concurrentLookups)
	for i, host := range names {
		// The built-in name servers answer only for the hosts of functions.
		hasFunction := len(hosts[host]) > 0
		if !webcert.IsPublicHost(host) || (!hasFunction && len(nameServersOf(host, nodes)) > 0) {
			continue
		}

		target := ""
		if hasFunction {
			target = routehost.Target(hosts[host][0], domain)
		}
		lookups.Go(func() error {
			message := adviseOnHost(ctx, resolver, nodes, host, target)
			problems[i] = admin.Problem{Kind: admin.ProblemDNS, Severity: admin.SeverityInfo, Message: message, Functions: hosts[host]}
			return nil
		})
	}
	_ = lookups.Wait() // none fails
	return slices.DeleteFunc(problems, func(p admin.Problem) bool { return p.Message == "" })
}

// adviseOnHost returns "" if a host resolves to a node, even a stopped one, which is a problem of its own.
func adviseOnHost(ctx context.Context, resolver hostResolver, nodes []admin.NodeStatus, host, target string) string {
	found, err := resolver.LookupNetIP(ctx, "ip", routehost.Sample(host))
	if failure, ok := errors.AsType[*net.DNSError](err); err != nil && !(ok && failure.IsNotFound) {
		return "the DNS records of " + host + " could not be checked from this machine: " + err.Error()
	}
	for i := range found {
		found[i] = found[i].Unmap()
	}
	isFound := func(a netip.AddrPort) bool { return slices.Contains(found, a.Addr().Unmap()) }
	if slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool { return isFound(n.Addr) || slices.ContainsFunc(n.Public, isFound) }) {
		return ""
	}
	advice := adviseOnRecords(host, target, found, nodes)
	if len(found) > 0 {
		advice += "ignore this if that address is your CDN or load balancer"
	}
	return strings.TrimSpace(advice)
}
