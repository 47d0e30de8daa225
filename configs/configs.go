// Package configs parses and validates node.toml, the settings file of a node. The node.toml in this directory
// documents every setting and is the source of docs/reference/config.md. A node's region, zone and roles are not settings: they
// come from its certificate.
//
// The directory also contains the systemd units and the AppArmor profile.
package configs

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// Node holds the settings of one node. Keys that the file omits get their values from Default, so a zero
// value does not mean "use the default". Each field's comment gives its meaning.
type Node struct {
	ID      string `toml:"id"`       // name to request when joining; "" = the cluster chooses
	DataDir string `toml:"data_dir"` // directory for all node data; relative = beside the settings file

	Listen    string `toml:"listen"`    // UDP address for cluster traffic
	Advertise string `toml:"advertise"` // "IP:PORT" or ":PORT" where other nodes reach it; "" = detect

	Peers []string `toml:"peers"` // "HOST:PORT" of additional nodes to contact

	HTTPS string `toml:"https"` // TCP address for clients; "" = off
	HTTP3 bool   `toml:"http3"` // HTTP/3 too, on the UDP port of HTTPS
	HTTP  string `toml:"http"`  // TCP address without TLS; "" = off

	PublicAddresses []string `toml:"public_addresses"` // "IP" or "IP:PORT" where clients reach HTTPS, one per IP version; empty = derived

	RedirectHTTP bool   `toml:"redirect_http"` // requests without TLS are sent to https
	DefaultHost  string `toml:"default_host"`  // host whose certificate is used without SNI; "" = the first by name

	ACMEEmail      string   `toml:"acme_email"`         // contact address of the ACME account; "" = do not use a public CA
	ACMEDirectory  string   `toml:"acme_directory"`     // URL of the CA
	ACMERoots      string   `toml:"acme_roots"`         // PEM file of roots for the ACME server; "" = the system's
	ACMEEAB        string   `toml:"acme_eab"`           // "ID:KEY" for external account binding; "" = none
	ACMEDNS        string   `toml:"acme_dns"`           // "IP:PORT" of a name server that accepts dynamic updates; "builtin" = this node's; "" = no wildcards
	ACMEDNSKey     string   `toml:"acme_dns_key"`       // "NAME:ALGORITHM:SECRET" of the TSIG key for those updates
	ACMEResolvers  []string `toml:"acme_dns_resolvers"` // "HOST:PORT" of resolvers for DNS challenges; empty = the system's, and the zone's own servers
	ProxyProtocol  []string `toml:"proxy_protocol"`     // load balancers that begin each connection with a PROXY header
	TrustedProxies []string `toml:"trusted_proxies"`    // proxies whose X-Forwarded-For and X-Forwarded-Proto are trusted

	TrustedProxyHeaders []string `toml:"trusted_proxy_headers"` // headers that reach functions only from those proxies

	AdminSocket string `toml:"admin_socket"` // path; "" = <data_dir>/admin.sock, relative = beside the settings file
	AdminHTTP   string `toml:"admin_http"`   // TCP address of /livez, /readyz and /metrics; "" = off

	Receipt string `toml:"receipt"` // default level of detail of the Perigee-Receipt header: "full", "region" or "off"
	Steer   string `toml:"steer"`   // maximum client steering: "off", "prefer" or "force"

	GeoDatabases []string `toml:"geo_databases"` // paths; relative = beside the settings file
	DNS          string   `toml:"dns"`           // UDP and TCP address; "" = off
	DNSZones     []string `toml:"dns_zones"`     // zones that the name server answers for; empty = the cluster's domain
	DNSServers   []string `toml:"dns_servers"`   // names in the zones' NS records, each "NAME" or "NODE=NAME"; required with DNS
	DNSRecords   []string `toml:"dns_records"`   // TXT and CAA records in zone file syntax
	DNSWildcard  bool     `toml:"dns_wildcard"`  // ACMEDNS defaults to "builtin"

	NearerGateway  string   `toml:"nearer_gateway"`  // "off", "hint" or "redirect"
	GatewayDomains []string `toml:"gateway_domains"` // "NODE=DOMAIN"; required with "redirect"

	OutboundAllow []string `toml:"outbound_allow"` // addresses that functions may reach although they are not public
	OutboundDeny  []string `toml:"outbound_deny"`  // addresses that functions may not reach; overrides outbound_allow

	NATSServers     []string `toml:"nats_servers"`     // URLs, for buckets with store = "nats"
	NATSCredentials string   `toml:"nats_credentials"` // path of the NATS credentials file; "" = none
	NATSCA          string   `toml:"nats_ca"`          // path of the CA certificates that verify the NATS servers; "" = the system's

	S3Services []S3Service `toml:"s3_services"` // for blob stores with store = "s3:NAME", and for continuous backup

	Containers Containers `toml:"containers"`

	Memory       perigee.Bytes    `toml:"memory"`        // total for all guests; 0 = half of the machine
	DiskReserve  perigee.Bytes    `toml:"disk_reserve"`  // free bytes below which the disk counts as full
	MaxResponse  perigee.Bytes    `toml:"max_response"`  // maximum size of one response body; 0 = no limit
	DrainTimeout perigee.Duration `toml:"drain_timeout"` // time for in-flight requests at shutdown
	CanaryTime   perigee.Duration `toml:"trial_time"`    // canary period of each rollout stage

	DNSDrainTimeout perigee.Duration `toml:"dns_drain_timeout"` // time for DNS caches to expire before the drain; 0 = no wait

	MaxConnections      int           `toml:"max_connections"`        // maximum number of open client connections
	MaxConnectionsPerIP int           `toml:"max_connections_per_ip"` // maximum number of open connections per client address
	MinBodyRate         perigee.Bytes `toml:"min_body_rate"`          // minimum upload rate per second; 0 = no minimum

	TraceEndpoint string `toml:"trace_endpoint"` // URL of a collector of OpenTelemetry traces; "" = none
	TraceOneOf    int    `toml:"trace_one_of"`   // sample one in this many untraced requests; 0 = none

	Cache    perigee.Bytes `toml:"cache"`    // size of the response cache; 0 = off
	Compress bool          `toml:"compress"` // compress responses with zstd, br or gzip

	LogLevel  string        `toml:"log_level"`  // "debug", "info", "warn" or "error"
	LogFormat string        `toml:"log_format"` // "text" or "json"
	LogSize   perigee.Bytes `toml:"log_size"`   // of the kept logs and requests; 0 = off
	AccessLog string        `toml:"access_log"` // file; "" = none, "-" = standard output
}

// Default returns the settings of an empty file.
func Default() Node {
	return Node{
		DataDir:         "/var/lib/perigee",
		Peers:           []string{},
		GeoDatabases:    []string{},
		DNSZones:        []string{},
		DNSServers:      []string{},
		DNSRecords:      []string{},
		PublicAddresses: []string{},
		NearerGateway:   "off",
		GatewayDomains:  []string{},
		OutboundAllow:   []string{},
		NATSServers:     []string{},
		S3Services:      []S3Service{},
		OutboundDeny:    []string{},
		Listen:          "0.0.0.0:7443",
		HTTPS:           ":443",
		HTTP3:           true,
		HTTP:            "127.0.0.1:8080",
		AdminHTTP:       "127.0.0.1:9443",
		Receipt:         "region",
		Steer:           "force",
		DrainTimeout:    perigee.Duration(30 * time.Second),
		CanaryTime:      perigee.Duration(2 * time.Second),
		DiskReserve:     64 * perigee.MiB,

		ACMEDirectory:       "https://acme-v02.api.letsencrypt.org/directory",
		ProxyProtocol:       []string{},
		TrustedProxies:      []string{},
		TrustedProxyHeaders: []string{},
		ACMEResolvers:       []string{},
		MaxConnections:      20_000,
		MaxConnectionsPerIP: 500,
		MinBodyRate:         128,
		Cache:               64 * perigee.MiB,
		Compress:            true,
		LogLevel:            "info",
		LogFormat:           "text",
		LogSize:             512 * perigee.MiB,
		Containers:          Containers{MaxImage: 10 * perigee.GiB},
	}
}

// Load reads and checks a settings file.
func Load(path string) (Node, error) {
	b, err := strict.ReadFile(path)
	if err != nil {
		return Node{}, fmt.Errorf("read settings: %w", err)
	}
	return Parse(path, b)
}

// Parse decodes and checks settings. The file name is used only in the error, which lists every
// problem with its line and key.
func Parse(file string, b []byte) (Node, error) {
	n := Default()
	doc, err := strict.Decode(file, b, &n)
	if err != nil {
		return Node{}, err
	}
	if err := n.Check(); err != nil {
		return Node{}, doc.AddPositions(err)
	}
	return n, nil
}

const (
	minMemory      = 64 * perigee.MiB
	minDiskReserve = perigee.MiB
)

// Check validates the settings without accessing files or the network. The error lists every problem.
func (n Node) Check() error {
	var ps strict.Problems
	if n.ID != "" {
		if err := perigee.CheckLabel(n.ID); err != nil {
			ps.Add("id", "%v", err)
		}
	}
	if n.DataDir == "" {
		ps.Add("data_dir", "the path is empty: specify the directory for the node's data")
	}
	if n.Listen == "" {
		ps.Add("listen", "the cluster port cannot be disabled: use an address like %q", Default().Listen)
	}
	for _, a := range []struct{ key, addr string }{{"listen", n.Listen}, {"https", n.HTTPS}, {"http", n.HTTP}, {"admin_http", n.AdminHTTP}, {"dns", n.DNS}} {
		if err := checkListen(a.addr); a.addr != "" && err != nil {
			ps.Add(a.key, "%v", err)
		}
	}
	if err := checkAdvertise(n.Advertise); n.Advertise != "" && err != nil {
		ps.Add("advertise", "%v", err)
	}
	for i, s := range n.Peers {
		if host, port, err := net.SplitHostPort(s); err != nil || host == "" || port == "0" || checkPort(port) != nil {
			ps.Add(fmt.Sprintf("peers[%d]", i), `%.80q is not a valid address: use the "HOST:PORT" of another node's cluster port`, s)
		}
	}
	if err := perigee.CheckHost(n.DefaultHost); n.DefaultHost != "" && err != nil {
		ps.Add("default_host", "%v", err)
	}
	checkOneOf(&ps, "receipt", n.Receipt, "full", "region", "off")
	checkOneOf(&ps, "steer", n.Steer, "off", "prefer", "force")
	n.checkPublicAddresses(&ps)
	n.checkDNS(&ps)
	n.checkNearerGateway(&ps)
	n.checkNATS(&ps)
	n.checkS3(&ps)
	n.Containers.check(&ps)
	checkNetworks(&ps, "outbound_allow", n.OutboundAllow)
	checkNetworks(&ps, "outbound_deny", n.OutboundDeny)
	if n.Memory != 0 && n.Memory < minMemory {
		ps.Add("memory", `%s is too small to run a function: use at least %s, or "0B" for half of the machine's memory`, n.Memory, minMemory)
	}
	if n.MaxResponse < 0 {
		ps.Add("max_response", `a limit of %s would reject every response: use a size like "64MiB", or "0B" for no limit`, n.MaxResponse)
	}
	n.checkACME(&ps)
	checkPrefixes(&ps, "proxy_protocol", n.ProxyProtocol)
	checkPrefixes(&ps, "trusted_proxies", n.TrustedProxies)
	n.checkTrustedProxyHeaders(&ps)
	if n.MaxConnections < 1 {
		ps.Add("max_connections", "a limit of %d connections would block all clients: use a number like %d", n.MaxConnections, Default().MaxConnections)
	}
	if n.MaxConnectionsPerIP < 1 {
		ps.Add("max_connections_per_ip", "a limit of %d connections would block all clients: use a number like %d", n.MaxConnectionsPerIP, Default().MaxConnectionsPerIP)
	}
	if u, err := url.Parse(n.TraceEndpoint); n.TraceEndpoint != "" && (err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "") {
		ps.Add("trace_endpoint", `%.80q is not a valid collector URL: use one like "http://127.0.0.1:4318/v1/traces"`, n.TraceEndpoint)
	}
	if n.TraceOneOf < 0 {
		ps.Add("trace_one_of", "%d is negative: use a number like 100, or 0 to trace only requests that clients have sampled", n.TraceOneOf)
	}
	if n.Cache != 0 && n.Cache < perigee.MiB {
		ps.Add("cache", `%s is too small: use at least "1MiB", or "0B" to disable the cache`, n.Cache)
	}
	if n.LogSize != 0 && n.LogSize < perigee.MiB {
		ps.Add("log_size", `%s is too small: use at least "1MiB", or "0B" to keep nothing`, n.LogSize)
	}
	if n.MinBodyRate < 0 {
		ps.Add("min_body_rate", `%s is negative: use "0B" to disable the check`, n.MinBodyRate)
	}
	if n.DrainTimeout <= 0 {
		ps.Add("drain_timeout", `a timeout of %s would abort all in-flight requests: use a duration like "30s"`, n.DrainTimeout)
	}
	if n.CanaryTime <= 0 {
		ps.Add("trial_time", `a duration of %s would skip the canary period: use a duration like "2s"`, n.CanaryTime)
	}
	if n.DiskReserve < minDiskReserve {
		ps.Add("disk_reserve", "a disk reserve of %s leaves no room for cluster metadata: use at least %s", n.DiskReserve, minDiskReserve)
	}
	checkOneOf(&ps, "log_level", n.LogLevel, "debug", "info", "warn", "error")
	checkOneOf(&ps, "log_format", n.LogFormat, "text", "json")
	return ps.Err()
}

func (n Node) checkNearerGateway(ps *strict.Problems) {
	checkOneOf(ps, "nearer_gateway", n.NearerGateway, "off", "hint", "redirect")
	for i, s := range n.GatewayDomains {
		id, domain, _ := strings.Cut(s, "=")
		err := cmp.Or(perigee.CheckLabel(id), perigee.CheckHost(domain))
		if err != nil {
			ps.Add(fmt.Sprintf("gateway_domains[%d]", i), `%.80q: write "NODE=DOMAIN", like "syd-1=syd.example.com": %v`, s, err)
		}
	}
	if n.NearerGateway == "redirect" && len(n.GatewayDomains) == 0 {
		ps.Add("gateway_domains", `redirecting clients to a nearer gateway requires a domain for each gateway, such as ["syd-1=syd.example.com"]`)
	}
}

// Domains parses a validated gateway_domains list into a map from node to domain.
func Domains(list []string) map[perigee.NodeID]string {
	out := map[perigee.NodeID]string{}
	for _, s := range list {
		id, domain, _ := strings.Cut(s, "=")
		out[perigee.NodeID(id)] = domain
	}
	return out
}

// checkListen reports why s is not an address to listen on.
func checkListen(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf(`%.80q is not a valid address: use "IP:PORT", or ":PORT" for all of the machine's addresses`, s)
	}
	if _, err := netip.ParseAddr(host); host != "" && err != nil {
		return fmt.Errorf("%.80q is not an IP address: host names are not supported here", host)
	}
	return checkPort(port)
}

// checkAdvertise reports why s is not an address that other nodes can reach.
func checkAdvertise(s string) error {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf(`%.80q is not a valid address: use "IP:PORT", or ":PORT" if only the port differs`, s)
	}
	if addr, err := netip.ParseAddr(host); host != "" && (err != nil || addr.IsUnspecified() || addr.IsMulticast() || addr.Zone() != "") {
		return fmt.Errorf("%.80q is not an IP address that others can reach: use this machine's public address", host)
	}
	if port == "0" {
		return fmt.Errorf("port 0 is not reachable: use the listen port, or the port that is forwarded to it")
	}
	return checkPort(port)
}

func checkPort(s string) error {
	if _, err := strconv.ParseUint(s, 10, 16); err != nil {
		return fmt.Errorf("port %.80q is not a number from 0 to 65535", s)
	}
	return nil
}

// checkNetworks validates a list of CIDR ranges and IP addresses with optional ports.
func checkNetworks(ps *strict.Problems, key string, list []string) {
	for i, s := range list {
		if _, err := origin.ParseNetwork(s); err != nil {
			ps.Add(fmt.Sprintf("%s[%d]", key, i), "%v", err)
		}
	}
}

func (n *Node) checkACME(ps *strict.Problems) {
	if at := strings.IndexByte(n.ACMEEmail, '@'); n.ACMEEmail != "" && (at < 1 || at == len(n.ACMEEmail)-1) {
		ps.Add("acme_email", "%.80q is not a valid email address", n.ACMEEmail)
	}
	if u, err := url.Parse(n.ACMEDirectory); err != nil || u.Scheme != "https" || u.Host == "" {
		ps.Add("acme_directory", `%.80q is not an https:// URL`, n.ACMEDirectory)
	}
	if id, key, ok := strings.Cut(n.ACMEEAB, ":"); n.ACMEEAB != "" && (!ok || id == "" || key == "") {
		ps.Add("acme_eab", `expected "ID:KEY", with the key ID and the key from the CA`)
	}
	if n.ACMEDNS == BuiltinDNS && n.DNS == "" {
		ps.Add("acme_dns", `%q needs the built-in DNS server: set dns on this node, or move acme_dns to a node that has it`, BuiltinDNS)
	}
	if n.ACMEDNS == "" || n.ACMEDNS == BuiltinDNS {
		return
	}
	if host, _, err := net.SplitHostPort(n.ACMEDNS); err != nil || host == "" {
		ps.Add("acme_dns", `%.80q is not a valid address: use "HOST:PORT"`, n.ACMEDNS)
	}
	for i, addr := range n.ACMEResolvers {
		if host, _, err := net.SplitHostPort(addr); err != nil || host == "" {
			ps.Add(fmt.Sprintf("acme_dns_resolvers[%d]", i), `%.80q is not a valid address: use "HOST:PORT"`, addr)
		}
	}
	if strings.Count(n.ACMEDNSKey, ":") != 2 {
		ps.Add("acme_dns_key", `invalid TSIG key: write "NAME:ALGORITHM:SECRET", for example "perigee.:hmac-sha256:c2VjcmV0"`)
	}
}

// checkPrefixes validates a list of CIDR ranges and IP addresses.
func checkPrefixes(ps *strict.Problems, key string, list []string) {
	for i, s := range list {
		if _, err := parsePrefix(s); err != nil {
			ps.Add(fmt.Sprintf("%s[%d]", key, i), "%v", err)
		}
	}
}

func parsePrefix(s string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(s); err == nil && a.Zone() == "" {
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(s)
	switch {
	case err != nil:
		return p, fmt.Errorf(`%.80q is not a CIDR range or an IP address: write "10.1.0.0/16" or "10.1.2.3"`, s)
	case p != p.Masked():
		return p, fmt.Errorf("%.80q has host bits set: use %s", s, p.Masked())
	}
	return p, nil
}

// Prefixes parses a validated list of CIDR ranges and IP addresses.
func Prefixes(list []string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		if p, err := parsePrefix(s); err == nil {
			out = append(out, p)
		}
	}
	return out
}

// checkOneOf rejects a value that is not one of those allowed.
func checkOneOf(ps *strict.Problems, key, value string, allowed ...string) {
	if slices.Contains(allowed, value) {
		return
	}
	hint := ""
	if near := strict.ClosestMatch(value, allowed); near != "" {
		hint = fmt.Sprintf(" (did you mean %q?)", near)
	}
	ps.Add(key, "%.80q is not a valid value: use one of %q%s", value, allowed, hint)
}

// checkNATS never quotes a URL in its errors, because the URL may contain a password.
func (n Node) checkNATS(ps *strict.Problems) {
	for i, s := range n.NATSServers {
		key := fmt.Sprintf("nats_servers[%d]", i)
		if u, err := url.Parse(s); strings.Contains(s, "@") {
			ps.Add(key, "a password or token in a URL ends up in logs: leave it out, and name a file under nats_credentials")
		} else if err != nil || u.Hostname() == "" || (u.Scheme != "nats" && u.Scheme != "tls") {
			ps.Add(key, `invalid NATS server URL: write "tls://HOST:4222", or "nats://HOST:4222" without TLS`)
		}
	}
}

var headerNamePattern = regexp.MustCompile(`^[A-Za-z0-9-]+$`)

func (n *Node) checkTrustedProxyHeaders(ps *strict.Problems) {
	const key = "trusted_proxy_headers"
	if len(n.TrustedProxyHeaders) > 0 && len(n.TrustedProxies) == 0 {
		ps.Add(key, "no proxy is trusted to send these headers: list its addresses in trusted_proxies")
	}
	for _, name := range n.TrustedProxyHeaders {
		if !headerNamePattern.MatchString(name) {
			ps.Add(key, "%q is not the name of one header: use letters, digits and hyphens", name)
		}
	}
}
