package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// dnsLookupTimeout limits all lookups together. It is short because the deploy has already succeeded.
const dnsLookupTimeout = 3 * time.Second

// printMissingDNSRecords prints the DNS records needed for hosts that do not resolve to the cluster. It skips private host names
// and clusters without public addresses.
func printMissingDNSRecords(ctx context.Context, w io.Writer, p *admin.UserClient, fn *admin.FunctionStatus) {
	nodes, err := p.Nodes(ctx)
	if err != nil {
		return // the advice is optional
	}
	if len(publicGatewayAddrs(nodes)) == 0 {
		return
	}
	status, err := p.Status(ctx)
	if err != nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout)
	defer cancel()
	target := manifest.CNAMETarget(fn.Name, status.Domain)
	for _, host := range functionHosts(fn) {
		if !certs.IsPublicHost(host) {
			continue
		}

		advice := adviseOnHost(ctx, net.DefaultResolver, nodes, host, target)
		if advice == "" {
			continue
		}
		fmt.Fprintln(w, advice)
		if manifest.IsWildcard(host) && len(nameServersOf(target, nodes)) == 0 {
			fmt.Fprintln(w, "a public certificate for a wildcard needs acme_dns in node.toml, or `perigee cert import`")
		}
	}
}

// preferGeoDNS amends the advice to add an address record for each gateway, with which clients choose one at random.
func preferGeoDNS(advice, host string, nodes []admin.NodeStatus) string {
	for _, n := range nodes {
		for zone := range n.Zones {
			if ingress.InZone(host, zone) {
				return fmt.Sprintf("%s does not resolve to this cluster yet: check that the NS records of %s name its GeoDNS servers, and that their port 53 is open\n", host, zone)
			}
		}
	}
	if slices.ContainsFunc(nodes, func(n admin.NodeStatus) bool { return n.Region != nodes[0].Region }) {
		advice += "clients choose among these at random: leave out the gateways that are far from your data, or use GeoDNS (docs/operate/gateways.md)\n"
	}
	return advice
}

// printDelegation prints the records that hand a new cluster's domain to its name servers, if it has any.
func printDelegation(w io.Writer, domain string, servers []string) {
	if len(servers) == 0 {
		return
	}
	fmt.Fprintln(w, "\nfor GeoDNS, add these records at your DNS provider, and an A record for each name server:")
	for _, server := range servers {
		fmt.Fprintf(w, "  %s.  NS  %s.\n", domain, server[strings.Index(server, "=")+1:]) // without NODE=
	}
	fmt.Fprintf(w, "join the other name servers with: --dns ADDRESS:53 --dns-servers %s\n", strings.Join(servers, ","))
}

// printWildcardRecord prints the record that sends all functions of a new cluster to this machine, unless it runs GeoDNS.
func printWildcardRecord(w io.Writer, domain string, cfg configs.Node) {
	if !certs.IsPublicHost(domain) || cfg.DNS != "" || cfg.HTTPS == "" {
		return
	}
	fmt.Fprintln(w, "\nadd this record at your DNS provider, and check it with `perigee status`:")
	if addr := ownAddr(cfg); ingress.IsPublic(addr) {
		printAddressRecords(w, "*."+domain, []netip.Addr{addr})
		return
	}
	fmt.Fprintf(w, "  *.%s.  A     PUBLIC_IP\n", domain)
	fmt.Fprintln(w, "this node does not know a public address, which that check and logins from other networks need:\n"+
		"set advertise = \"PUBLIC_IP:7443\" in node.toml, and restart the node if it is running")
}

// ownAddr returns the address that a first node with these settings will advertise, or the zero value.
func ownAddr(cfg configs.Node) netip.Addr {
	host, _, _ := net.SplitHostPort(cfg.Listen) // the settings are valid
	socket, err := node.ListenMesh(net.JoinHostPort(host, "0"))
	if err != nil {
		return netip.Addr{}
	}
	defer socket.Close()
	addr, _ := new(join.SeedFile).Address(socket, cfg.Advertise)
	return addr.Addr()
}

// publicGatewayAddrs returns the public addresses of the nodes that serve HTTPS.
func publicGatewayAddrs(nodes []admin.NodeStatus) (out []netip.Addr) {
	for _, n := range nodes {
		for _, public := range ingress.GatewayAddrs(&n.Peer) {
			a := public.Addr()
			if len(n.Public) == 0 { // behind NAT, the listener's address is private
				a = n.Addr.Addr().Unmap()
			}
			if n.Routable() && ingress.IsPublic(a) && !slices.Contains(out, a) {
				out = append(out, a)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// formatMissingDNSRecords returns the advice for one host, or "" if it resolves to the cluster.
func formatMissingDNSRecords(host string, gateways, found []netip.Addr) string {
	if slices.ContainsFunc(found, func(a netip.Addr) bool { return slices.Contains(gateways, a) }) {
		return ""
	}
	var b strings.Builder
	if len(found) == 0 {
		fmt.Fprintf(&b, "%s does not exist in DNS yet; add these records:\n", host)
	} else {
		fmt.Fprintf(&b, "%s resolves to %v, which is not this cluster; replace its DNS records with:\n", host, found)
	}
	printAddressRecords(&b, host, gateways)
	return b.String()
}

func printAddressRecords(w io.Writer, host string, gateways []netip.Addr) {
	for _, a := range gateways {
		kind := "A   "
		if a.Is6() {
			kind = "AAAA"
		}
		fmt.Fprintf(w, "  %s.  %s  %s\n", host, kind, a)
	}
}

// functionHosts returns the distinct hosts that a function serves.
func functionHosts(s *admin.FunctionStatus) (hosts []string) {
	for _, text := range s.URLs {
		if u, err := url.Parse(text); err == nil && !slices.Contains(hosts, u.Hostname()) {
			hosts = append(hosts, u.Hostname())
		}
	}
	return hosts
}
