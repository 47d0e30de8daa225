package node

import (
	"context"
	"net"

	"github.com/perigee-edge/perigee"
)

// publicSettings lists the effective settings that `perigee debug` may publish, by their keys in node.toml. A setting that
// holds an address, a name, a path or a credential appears only as whether it is set, or as the length of its list.
func (c *Config) publicSettings() map[string]any {
	return map[string]any{
		"memory":                 c.MemoryBudget,
		"containers.memory":      c.Containers.Memory,
		"disk_reserve":           c.DiskReserve,
		"max_response":           c.MaxResponse,
		"max_connections":        c.MaxConns,
		"max_connections_per_ip": c.MaxConnsPerIP,
		"min_body_rate":          c.MinBodyRate,
		"cache":                  c.CacheSize,
		"log_size":               c.LogSize,
		"compress":               !c.NoCompression,
		"http3":                  !c.DisableHTTP3,
		"redirect_http":          c.RedirectHTTP,
		"dns_wildcard":           c.DNSWildcard,
		"drain_timeout":          c.DrainTimeout.String(),
		"dns_drain_timeout":      c.DNSDrainTimeout.String(),
		"trial_time":             c.CanaryTime.String(),

		// Each of these is one of a few words.
		"receipt":        c.Receipt,
		"steer":          c.Steer,
		"nearer_gateway": c.NearerGateway,

		"https is set":             c.HTTPS != "",
		"http is set":              c.HTTP != "",
		"dns is set":               c.DNS != "",
		"advertise is set":         c.Advertise != "",
		"acme_email is set":        c.ACME.Directory != "",
		"access_log is set":        c.AccessLog != nil,
		"trace_endpoint is set":    c.TraceEndpoint != "",
		"containers.socket is set": c.Containers.Socket != "",

		"number of peers":            len(c.Peers),
		"number of public_addresses": len(c.PublicAddrs),
		"number of proxy_protocol":   len(c.ProxyProtocol),
		"number of trusted_proxies":  len(c.Trusted),
		"number of outbound_allow":   len(c.OutboundAllow),
		"number of outbound_deny":    len(c.OutboundDeny),
		"number of geo_databases":    len(c.GeoDatabases),
		"number of s3_services":      len(c.S3),
	}
}

// DialInspector connects to the inspector of a revision on V8. Only the nodes of `perigee dev --inspect` have one.
func (n *Node) DialInspector(ctx context.Context, id perigee.RevisionID) (net.Conn, error) {
	return n.replicator.DialInspector(ctx, id)
}
