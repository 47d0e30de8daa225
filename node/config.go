package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/internal/sys/handover"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Config configures a node. Zero values select the documented defaults. It must not be modified after New.
type Config struct {
	Dir       join.Dir // data directory, created by Found or Join; required
	Listen    string   // UDP address of the mesh; default "0.0.0.0:7443"
	Peers     []string // additional peers to contact, each "HOST:PORT"
	Advertise string   // public address for other nodes, "IP:PORT" or ":PORT"; default: as observed when joining, or detected

	HTTPS        string // TCP address for clients; "" = off
	DisableHTTP3 bool   // default: HTTP/3 on the UDP port of HTTPS

	HTTP  string // plain TCP address, for load balancers and loopback; "" = off
	Admin string // TCP address of /livez, /readyz and /metrics; "" = off

	AdminSocket string   // path; default <Dir>/admin.sock
	CodeDir     string   // compiled code cache, which nodes in one process may share; default <Dir>/code
	Admit       []string // argv of the compiler process; default: this program with the argument "admit"

	MemoryBudget perigee.Bytes // total for all guests; default: half of the machine's memory or cgroup limit
	DiskReserve  perigee.Bytes // free bytes below which the disk counts as full; default 64 MiB
	MaxResponse  perigee.Bytes // maximum response size; default: set by package runtime
	GeoDatabases []string      // IP geolocation databases, in lookup order
	DNS          string        // UDP and TCP address; "" = off
	DNSZones     []string      // default: the cluster's domain
	DNSServers   []string      // names in the zones' NS records, each "NAME" or "NODE=NAME"; required with DNS
	DNSRecords   []string      // TXT and CAA records in zone file syntax
	DNSWildcard  bool          // asks the issuers for a wildcard certificate, validated by the built-in name servers

	PublicAddrs []netip.AddrPort // where clients reach HTTPS, one per IP version; port 0 = that of HTTPS; default: derived from HTTPS and Advertise

	NearerGateway  string                    // how to point clients to a much nearer gateway: "off" (default), "hint" or "redirect"
	GatewayDomains map[perigee.NodeID]string // a domain for each individual gateway; required with "redirect"

	OutboundAllow []string // non-public addresses that functions may connect to: ranges, IP or IP:PORT
	OutboundDeny  []string // addresses that functions must not connect to; overrides OutboundAllow

	NATS       kv.NATS              // external cluster for buckets with store = "nats"; default: none
	S3         map[string]S3Service // services for blob stores with store = "s3:NAME", by name; default: none
	EmbedBlobs bool                 // keeps those stores on the nodes instead, for development

	Settings string // the text of node.toml without credentials, which a continuous backup keeps; optional
	Build    string // the program's version and commit, for `perigee debug`; default perigee.Version

	Containers worker.ContainerConfig // default: no containers; the default Memory is like that of MemoryBudget

	MaxConns        int            // limit on open client connections; default: set by edgeproxy
	MaxConnsPerIP   int            // limit on open connections per client; default: set by edgeproxy
	MinBodyRate     int64          // minimum upload rate in bytes/s; default: set by edgeproxy; negative = no minimum
	TraceEndpoint   string         // URL of an OpenTelemetry collector; "" = off
	TraceSample     float64        // fraction of untraced requests that start a sampled trace, 0 to 1
	CacheSize       int64          // response cache size in bytes; default: set by edgeproxy; negative = off
	LogSize         int64          // bytes of kept logs and requests; default 512 MiB; negative = off
	NoCompression   bool           // disables response compression
	ACME            acme.Config    // public CA for web certificates; without a Directory, the cluster's CA is used
	DomainResolvers []string       // "HOST:PORT" of the resolvers that check customers' domains; default: their name servers
	AccessLog       io.Writer      // receives one JSON line per request; nil = off
	ProxyProtocol   []netip.Prefix // load balancers that begin each TCP connection with a PROXY header
	Trusted         []netip.Prefix // proxies whose X-Forwarded-For and X-Forwarded-Proto headers are trusted
	TrustedHeaders  []string       // headers that reach functions only from those proxies

	MaxPeerStreams int // limit on concurrent streams of each connection from another node; default 10,000

	RedirectHTTP bool   // redirects plain HTTP requests to HTTPS
	DefaultHost  string // host whose certificate is sent to clients without SNI; "" = the alphabetically first host

	// DNSDrainTimeout limits how long a gateway keeps serving before its drain, while DNS caches name only it. With 0,
	// it does not wait. Any of HurrySignals ends the wait.
	DNSDrainTimeout time.Duration
	HurrySignals    []os.Signal

	CanaryTime   time.Duration // duration of a new revision's canary run; default 2 s
	UnloadDelay  time.Duration // how long an unneeded revision stays on the node; 0 = 10 s
	DrainTimeout time.Duration // time for in-flight requests to finish at shutdown; default 30 s
	Receipt      string        // default detail level of the Perigee-Receipt response header: "full", "region" (default) or "off"
	ServerTiming bool          // act as if every manifest had server_timing
	Steer        string        // how far functions may let clients choose a region: "off", "prefer" or "force" (default)

	// Disposable speeds up deploys in a cluster whose nodes share one process and are deleted with it. A deploy then
	// does not wait for a second copy of the bundle, or for peers to learn about its canary run. Such a cluster is for
	// development: a client can choose the host that a function sees, OutboundAllow also applies to the rules for any host,
	// and the status has no advice about machines.
	Disposable bool
	// Simulated leaves the advice about machines out of the status, without the other effects of Disposable.
	Simulated bool
	// MaxPause is how long a debugger may stop a function inside an SQL transaction. Zero keeps the usual time limits.
	MaxPause time.Duration
	// Faultless, if set, reports whether a simulated cluster is known to have no failed node or link. While it is, an idle
	// node saves most of the packets that look for failures. It is called concurrently, several times per second.
	Faultless func() bool

	// Command is the argv that starts this node. In-place upgrades are disabled if it is empty. With "--check"
	// appended, the command must report whether the node would start.
	Command     []string
	Predecessor *handover.Predecessor // the process to take over from; nil = none

	Socket  net.PacketConn // open mesh socket to use instead of Listen; the node closes it, even if New fails
	OnHTTPS net.Listener   // open listener to use instead of HTTPS; closed like Socket
	OnHTTP  net.Listener   // open listener to use instead of HTTP; closed like Socket
	OnHTTP3 net.PacketConn // open socket to use for HTTP/3; closed like Socket

	Logger *slog.Logger // nil = slog.Default()
}

const (
	defaultMeshAddr     = "0.0.0.0:7443"
	defaultDrainTimeout = 30 * time.Second
)

// withDefaults validates the configuration and returns a copy with the defaults filled in.
func (c Config) withDefaults() (Config, error) {
	if c.Dir == "" {
		return c, errors.New("node: Dir is empty: set it to the data directory")
	}
	if c.DrainTimeout < 0 {
		return c, fmt.Errorf("node: invalid DrainTimeout %v: must not be negative", c.DrainTimeout)
	}
	if c.DiskReserve < 0 {
		return c, fmt.Errorf("node: invalid DiskReserve %s: must not be negative", c.DiskReserve)
	}
	if c.CanaryTime < 0 {
		return c, fmt.Errorf("node: invalid Trial (canary duration) %v: must not be negative", c.CanaryTime)
	}

	if c.AdminSocket == "" {
		c.AdminSocket = admin.SocketPath(c.Dir.Socket()) // in the temporary directory if the path is too long for a socket
	}
	c.Listen = cmp.Or(c.Listen, defaultMeshAddr)
	c.CodeDir = cmp.Or(c.CodeDir, c.Dir.Path("code"))
	c.DiskReserve = cmp.Or(c.DiskReserve, worker.DefaultReserve)
	c.CanaryTime = cmp.Or(c.CanaryTime, worker.DefaultCanaryTime)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, defaultDrainTimeout)
	c.Logger = cmp.Or(c.Logger, slog.Default())

	halfOfMemory := perigee.Bytes(machine.Memory() / 2) // 0 if unknown, which selects the runtime's default
	c.MemoryBudget = cmp.Or(c.MemoryBudget, halfOfMemory)
	c.Containers.Memory = cmp.Or(c.Containers.Memory, max(halfOfMemory, perigee.DefaultContainerMemory))
	return c, nil
}
