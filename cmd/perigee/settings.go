package main

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/node/join"
)

// nodeConfigFlags holds the keys of a new node.toml that flags may set. An existing file is never changed.
type nodeConfigFlags struct {
	flags  *pflag.FlagSet
	values [10]string // flag values, in the order of nodeConfigFlagDefs

	dnsServers   []string
	redirectHTTP bool

	inherited join.InheritedSettings // the cluster's defaults, which flags override
}

// nodeConfigFlagDefs maps flags to node.toml keys and configs.Node fields.
var nodeConfigFlagDefs = [10]struct {
	key, flag, usage string
	of               func(*configs.Node) *string
}{
	{"listen", "listen", "UDP listen `ADDRESS` for node-to-node traffic", func(n *configs.Node) *string { return &n.Listen }},
	{"advertise", "advertise", "`IP:PORT` at which other nodes reach this one (default: detected)", func(n *configs.Node) *string { return &n.Advertise }},
	{"https", "https", "listen `ADDRESS` for HTTPS", func(n *configs.Node) *string { return &n.HTTPS }},
	{"http", "http", "listen `ADDRESS` for plain HTTP", func(n *configs.Node) *string { return &n.HTTP }},
	{"acme_email", "acme-email", "`EMAIL` address for the ACME account; enables automatic certificates from a public CA", func(n *configs.Node) *string { return &n.ACMEEmail }},
	{"acme_directory", "acme-directory", "directory `URL` of the ACME server", func(n *configs.Node) *string { return &n.ACMEDirectory }},
	{"acme_roots", "acme-roots", "PEM `FILE` with root certificates for the ACME server (default: the system's)", func(n *configs.Node) *string { return &n.ACMERoots }},
	{"acme_eab", "acme-eab", "ACME external account binding, given as `ID:KEY`", func(n *configs.Node) *string { return &n.ACMEEAB }},
	{"admin_http", "admin-http", "listen `ADDRESS` for /livez, /readyz and /metrics", func(n *configs.Node) *string { return &n.AdminHTTP }},
	{"dns", "dns", "listen `ADDRESS` for GeoDNS, which sends clients to their nearest gateway; needs --dns-servers", func(n *configs.Node) *string { return &n.DNS }},
}

const nodeConfigFlagsHelp = `The flags --listen, --advertise, --https, --http, --redirect-http, --admin-http, --dns… and --acme-… are
written to a new node.toml. An empty address disables that listener. An existing node.toml is never modified.`

func (s *nodeConfigFlags) register(f *pflag.FlagSet) {
	s.flags = f
	defaults := configs.Default()
	for i, k := range nodeConfigFlagDefs {
		usage := k.usage
		if d := *k.of(&defaults); d != "" {
			usage += fmt.Sprintf(" (default %q)", d)
		}
		f.StringVar(&s.values[i], k.flag, "", usage)
	}
	f.BoolVar(&s.redirectHTTP, "redirect-http", false, "redirect plain HTTP to HTTPS, on port 80 unless you pass --http (default: on with the standard ports, if you pass --acme-email or the cluster redirects)")
	f.StringSliceVar(&s.dnsServers, "dns-servers", nil, "comma-separated host `NAMES` of all nodes with --dns, as in the domain's NS records")
}

// newDataDir returns the data_dir of a new node.toml, which is next to the file unless it is the system-wide one.
func newDataDir(config string) string {
	if isSystemConfig(config) {
		return configs.Default().DataDir
	}
	return "data"
}

// outlastDNSCaches is part of a new node.toml only with GeoDNS, because earlier releases refuse the key. Existing nodes do not
// wait by default, since their service manager would kill them first.
const outlastDNSCaches = "dns_drain_timeout = \"90s\" # a stop can take this much longer than drain_timeout\n"

// renderTOML returns a node.toml for a new node, with the keys set by flags.
func (s *nodeConfigFlags) renderTOML(path string) []byte {
	var b strings.Builder
	fmt.Fprintf(&b, "# Settings of this node. Run `perigee help settings` for all settings and their defaults.\ndata_dir = %q\n", newDataDir(path))
	if len(s.dnsServers) > 0 || s.inherited.GeoDNS {
		b.WriteString(outlastDNSCaches)
	}
	for i, k := range nodeConfigFlagDefs {
		if s.flags.Changed(k.flag) {
			fmt.Fprintf(&b, "%s = %q\n", k.key, s.values[i])
		}
	}
	if len(s.dnsServers) > 0 {
		fmt.Fprintf(&b, "dns_servers = %s\n", formatTOMLList(s.dnsServers))
		if s.inherited.DNSWildcard {
			b.WriteString("dns_wildcard = true\n")
		}
	}
	return []byte(b.String() + s.renderRedirect())
}

// renderRedirect returns the settings that redirect plain HTTP, if any. A node with other ports than the standard ones is
// probably behind a proxy, or may not open port 80.
func (s *nodeConfigFlags) renderRedirect() string {
	host, port, _ := net.SplitHostPort(s.flags.Lookup("https").Value.String()) // parse reports an invalid address
	standardPorts := !s.flags.Changed("http") && (!s.flags.Changed("https") || port == "443")
	expected := s.inherited.RedirectHTTP || s.flags.Lookup("acme-email").Value.String() != ""
	implied := !s.flags.Changed("redirect-http") && expected && standardPorts
	switch {
	case !s.redirectHTTP && !implied:
		return ""
	case s.flags.Changed("http"):
		return "redirect_http = true\n"
	}
	return fmt.Sprintf("http = %q\nredirect_http = true\n", net.JoinHostPort(host, "80"))
}

// load reads the configuration at path. If the file is missing, load uses the flags and sets fresh, which tells the
// caller to write the file.
func (s *nodeConfigFlags) load(path string, warn io.Writer) (cfg configs.Node, fresh bool, err error) {
	if !exists(path) {
		cfg, err = s.parse(path)
		return adaptListenAddresses(cfg), true, err
	}
	if cfg, err = configs.Load(path); err != nil {
		return cfg, false, err
	}
	for i, k := range nodeConfigFlagDefs {
		if has := *k.of(&cfg); s.flags.Changed(k.flag) && has != s.values[i] {
			fmt.Fprintf(warn, "--%s %s is ignored: %s already exists and sets %s = %q: change it there\n", k.flag, s.values[i], path, k.key, has)
		}
	}
	if len(s.dnsServers) > 0 && !slices.Equal(s.dnsServers, cfg.DNSServers) {
		fmt.Fprintf(warn, "--dns-servers is ignored: %s already exists and sets dns_servers = %q: change it there\n", path, cfg.DNSServers)
	}
	if s.flags.Changed("redirect-http") && s.redirectHTTP != cfg.RedirectHTTP {
		fmt.Fprintf(warn, "--redirect-http is ignored: %s already exists and sets redirect_http = %t: change it there\n", path, cfg.RedirectHTTP)
	}
	return adaptListenAddresses(cfg), false, nil
}

// adaptListenAddresses moves the default loopback addresses to ::1 on a machine without IPv4.
func adaptListenAddresses(cfg configs.Node) configs.Node {
	d := configs.Default()
	for addr, standard := range map[*string]string{&cfg.HTTP: d.HTTP, &cfg.AdminHTTP: d.AdminHTTP} {
		if *addr == standard {
			*addr = netip.AddrPortFrom(osnet.Loopback(), netip.MustParseAddrPort(standard).Port()).String()
		}
	}
	return cfg
}

// parse validates the flags as a configuration without writing it.
func (s *nodeConfigFlags) parse(path string) (configs.Node, error) {
	if address, _ := s.flags.GetString("dns"); (address == "") != (len(s.dnsServers) == 0) {
		return configs.Node{}, usageErrorf("GeoDNS needs both flags, as in --dns 203.0.113.7:53 --dns-servers ns1.example.com,ns2.example.com")
	}
	cfg, err := configs.Parse("", s.renderTOML(path))
	if err != nil {
		return cfg, usageErrorf("invalid node settings in the flags: %w", err)
	}
	return cfg, nil
}

// parseFirstNode is parse for the first node of a cluster, whose address no other node observes. If the node would detect
// a poor one, the new node.toml names a better one. Existing nodes and earlier releases therefore keep their addresses.
func (s *nodeConfigFlags) parseFirstNode(path string) (configs.Node, error) {
	cfg, err := s.parse(path)
	if err != nil || s.flags.Changed("advertise") {
		return cfg, err
	}

	host, port, _ := net.SplitHostPort(cfg.Listen) // the settings are valid
	onAllInterfaces := host == "" || net.ParseIP(host).IsUnspecified()
	better := join.BetterAddress()
	if !onAllInterfaces || port == "0" || !better.IsValid() {
		return cfg, nil
	}
	if err := s.flags.Set("advertise", net.JoinHostPort(better.String(), port)); err != nil {
		return cfg, err
	}
	return s.parse(path)
}

// addLabelFlag adds --label to a command that creates a node.
func addLabelFlag(f *pflag.FlagSet, labels *map[string]string) {
	f.StringToStringVar(labels, "label", nil, "`KEY=VALUE` node label for placement rules (repeatable)")
	f.Lookup("label").DefValue = ""
}

// write creates node.toml.
func (s *nodeConfigFlags) write(path string) error {
	if err := os.WriteFile(path, s.renderTOML(path), 0o644); err != nil {
		return fmt.Errorf("write this node's settings: %w", err)
	}
	return nil
}
