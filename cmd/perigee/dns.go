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

	"github.com/perigee-edge/perigee/internal/cluster/ingress"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/webcert"
)

// dnsLookupTimeout limits all lookups together. It is short because the deploy has already succeeded.
const dnsLookupTimeout = 3 * time.Second

// printMissingDNSRecords prints the DNS records needed for hosts that do not resolve to the cluster. It skips private host names
// and clusters without public addresses.
func printMissingDNSRecords(ctx context.Context, w io.Writer, p *admin.Person, hosts []string) {
	nodes, err := p.Nodes(ctx)
	if err != nil {
		return // the advice is optional
	}
	gateways := publicGatewayAddrs(nodes)
	if len(gateways) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, dnsLookupTimeout)
	defer cancel()
	for _, host := range hosts {
		if webcert.IsPublicHost(host) {
			if text := formatMissingDNSRecords(host, gateways, resolveHost(ctx, host)); text != "" {
				fmt.Fprint(w, text)
			}
		}
	}
}

// publicGatewayAddrs returns the public addresses of the nodes that serve HTTPS.
func publicGatewayAddrs(nodes []admin.NodeStatus) (out []netip.Addr) {
	for _, n := range nodes {
		for _, public := range ingress.GatewayAddrs(&n.Peer) {
			a := public.Addr()
			if len(n.Public) == 0 { // behind NAT, the listener's address is private
				a = n.Addr.Addr().Unmap()
			}
			if n.Routable() && a.IsGlobalUnicast() && !a.IsPrivate() && !slices.Contains(out, a) {
				out = append(out, a)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

func resolveHost(ctx context.Context, host string) (out []netip.Addr) {
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil // a failed lookup gets the same advice as an unknown name
	}
	for _, a := range found {
		out = append(out, a.Unmap())
	}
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
	for _, a := range gateways {
		kind := "A   "
		if a.Is6() {
			kind = "AAAA"
		}
		fmt.Fprintf(&b, "  %s.  %s  %s\n", host, kind, a)
	}
	return b.String()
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
