package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/dns"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
	"github.com/perigee-edge/perigee/node/certs"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor/probe"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// initGeoRouting sets up client geolocation, gateway selection and the DNS server.
func (n *Node) initGeoRouting() (err error) {
	n.clientLatencies = newClientLatencies(n)
	n.geoLocator = geo.New(geo.Config{Databases: n.cfg.GeoDatabases, Logger: n.log})
	n.gatewayChooser = gateways.New(gateways.Config{
		Self:     n.ID(),
		Locate:   n.geoLocator.Locate,
		Measured: n.clientLatencies.rttByRegion,
	})
	metrics := dns.NewMetrics(n.metricsRegistry)
	if n.cfg.DNS == "" {
		return nil
	}
	servers, nodes := n.cfg.nameServers()
	n.dns, err = dns.New(dns.Config{
		View:        n.View,
		Choose:      n.gatewayChooser.Addrs,
		Listen:      n.cfg.DNS,
		Zones:       n.cfg.dnsZones(n.membership.Genesis.Domain),
		Servers:     servers,
		ServerNodes: nodes,
		Records:     n.cfg.DNSRecords,
		Logger:      n.log,
		Metrics:     metrics,
	})
	if err != nil {
		return fmt.Errorf("%w (dns in node.toml)", withListenErrorHint(err))
	}
	return nil
}

// describeIngress adds this node's public addresses and DNS settings to its initial status.
func (n *Node) describeIngress(r *perigee.Row) (err error) {
	https, _ := netip.ParseAddrPort(r.HTTPS) // invalid on a node that is only a name server
	for _, a := range n.cfg.PublicAddrs {
		r.Public = append(r.Public, netip.AddrPortFrom(a.Addr().Unmap(), cmp.Or(a.Port(), https.Port(), ingress.HTTPSPort)))
	}
	r.Gateway = n.gatewayStatus()
	if n.cfg.DNS != "" {
		r.DNS, r.Wildcard = n.cfg.DNS, n.cfg.DNSWildcard
		r.Zones, err = n.cfg.dnsZoneChecksums(n.membership.Genesis.Domain)
	}
	return err
}

func (n *Node) gatewayStatus() perigee.GatewayStatus {
	translated := !join.IsOwn(n.advertisedAddr.Addr())
	for _, a := range n.cfg.PublicAddrs {
		translated = translated || !join.IsOwn(a.Addr().Unmap())
	}

	// The address from which a node joined may be a home router's, whose port 443 belongs to someone else.
	addressIsGuessed := len(n.cfg.PublicAddrs) == 0 && n.cfg.Advertise == ""
	plain, _ := netip.ParseAddrPort(n.HTTPAddr()) // invalid without that listener

	return perigee.GatewayStatus{
		Unlisted:   n.seedFile.BehindNAT && addressIsGuessed && n.HTTPSAddr() != "",
		Translated: translated,
		Proxied:    len(n.cfg.Trusted) > 0 || len(n.cfg.ProxyProtocol) > 0,
		HTTP3:      n.cfg.OnHTTP3 != nil,
		Port80:     plain.Port() == ingress.HTTPPort && !plain.Addr().IsLoopback(),
	}
}

// probeAsVisitor probes other name servers and gateways until ctx is canceled.
func (n *Node) probeAsVisitor(ctx context.Context) error {
	p := probe.Prober{
		View:    n.View,
		Probe:   probe.Client{Cluster: n.View().Desired.Cluster}.Probe,
		Resolve: resolvePublicHost,
		Publish: func(probes map[string]string) {
			n.gossip.SetRow(func(r *perigee.Row) { r.Probes = probes })
		},
	}
	return p.Run(ctx)
}

// resolvePublicHost returns nothing for a host that cannot be looked up, which only weakens a report.
func resolvePublicHost(ctx context.Context, host string) (addrs []netip.Addr) {
	if !certs.IsPublicHost(host) {
		return nil
	}

	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host+".")
	for _, a := range found {
		addrs = append(addrs, a.Unmap())
	}
	return addrs
}

// checkGateways checks the public addresses of other gateways until ctx is canceled.
func (n *Node) checkGateways(ctx context.Context) error {
	c := probe.Checker{
		View:  n.View,
		Probe: probe.Handshake,
		Publish: func(checks map[string]string) {
			n.gossip.SetRow(func(r *perigee.Row) { r.Checks = checks })
		},
	}
	return c.Run(ctx)
}

func (c Config) dnsZones(domain string) []string {
	if len(c.DNSZones) == 0 {
		return []string{domain}
	}
	return c.DNSZones
}

func (c Config) dnsZoneChecksums(domain string) (map[string]uint32, error) {
	sums, err := dns.Checksums(c.DNSRecords, c.dnsZones(domain))
	if err != nil {
		return nil, fmt.Errorf("dns_records in node.toml: %w", err)
	}
	return sums, nil
}

// nameServers splits DNSServers into the names and the nodes that some of them are assigned to.
func (c Config) nameServers() (names []string, nodes map[string]perigee.NodeID) {
	nodes = map[string]perigee.NodeID{}
	for _, name := range c.DNSServers {
		if id, host, ok := strings.Cut(name, "="); ok {
			name, nodes[host] = host, perigee.NodeID(id)
		}
		names = append(names, name)
	}
	return names, nodes
}
