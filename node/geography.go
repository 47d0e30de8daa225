package node

import (
	"fmt"

	"github.com/perigee-edge/perigee/edgeproxy/dns"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/edgeproxy/geo"
)

// initGeoRouting sets up client geolocation, gateway selection and the DNS server.
func (n *Node) initGeoRouting() (err error) {
	n.clientLatencies = newClientLatencies(n)
	n.geoLocator = geo.New(geo.Config{Databases: n.cfg.GeoDatabases, Logger: n.log})
	n.gatewayChooser = gateways.New(gateways.Config{Self: n.ID(), Locate: n.geoLocator.Locate, Measured: n.clientLatencies.rttByRegion})
	metrics := dns.NewMetrics(n.metricsRegistry)
	if n.cfg.DNS == "" {
		return nil
	}
	zones := n.cfg.DNSZones
	if len(zones) == 0 {
		zones = []string{n.membership.Genesis.Domain}
	}
	n.dns, err = dns.New(dns.Config{
		View: n.View, Choose: n.gatewayChooser.Addrs, Listen: n.cfg.DNS, Zones: zones, Servers: n.cfg.DNSServers, Logger: n.log, Metrics: metrics,
	})
	if err != nil {
		return fmt.Errorf("%w (dns in node.toml)", withListenErrorHint(err))
	}
	return nil
}

// DNSAddr returns the address of the DNS server, or "" if it is disabled.
func (n *Node) DNSAddr() string {
	if n.dns == nil {
		return ""
	}
	return n.dns.Addr()
}
