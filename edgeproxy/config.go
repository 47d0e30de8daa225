package edgeproxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/edgeproxy/acme"
	"github.com/perigee-edge/perigee/edgeproxy/gateways"
	"github.com/perigee-edge/perigee/placement"
)

// Config configures a Proxy. It must not be modified after New.
type Config struct {
	Self   perigee.NodeID
	Region perigee.Region
	View   func() *perigee.View // returns this node's view of the cluster; called once per request and TLS handshake
	Local  Local
	Hops   Hops

	// Client returns the country and region of a client address. Unknown values are empty. It may be nil.
	Client func(netip.Addr, *perigee.Regions) (country string, region perigee.Region)

	// NearerGateway controls how clients are directed to a much nearer gateway: "off" (the default), "hint" (with
	// Alt-Svc), or "redirect" (also with a 307 where that is safe).
	NearerGateway  string
	Gateways       *gateways.Chooser         // finds gateways near a client; required unless "off"
	GatewayDomains map[perigee.NodeID]string // domain of each gateway, under which hosts resolve only to that gateway; required for "redirect"

	// Measured is called with the round-trip time of each client connection when it closes, unless it came through a
	// load balancer. It may be nil.
	Measured func(client netip.Addr, rtt time.Duration)

	// Rollout returns the progress of a function's rollout, or nil if its live revision runs everywhere. If the field
	// is nil, all rollouts count as complete.
	Rollout func(*perigee.View, *perigee.Function) *placement.Rollout

	// Split returns the state of a function's traffic split, or nil. If the field is nil, the live revision serves all
	// clients.
	Split func(*perigee.View, *perigee.Function) *placement.Split

	// ClassCost returns the cost of a request's route and class, or nil if none of the function's routes follows its
	// data. It must not block, and may be nil.
	ClassCost func(fn *perigee.Function, method, path string, class placement.RouteClass) *placement.RouteCost

	// CallFree supplies placement.Demand.CallFree for a request. It may be nil, and must not block.
	CallFree func(fn *perigee.Function, r *http.Request) bool

	// LocateDatabase finds a database such as tenants/acme, which a declaration of m with many = true has. It may be nil if
	// no function has one.
	LocateDatabase func(ctx context.Context, m *perigee.Manifest, database string) (DatabaseLocation, error)

	// Vote returns this node's vote in the replica group of a function, or "". It travels with each forwarded request, and
	// spares the primary a round trip to a majority. It may be nil, and must return within milliseconds.
	Vote func(ctx context.Context, function string) string

	// CountSplit is called with the outcome of each request that ran one of the revisions of a traffic split, and the key
	// that identifies its client. It must not block, and may be nil.
	CountSplit func(s *placement.Split, client string, toCandidate, failed bool)

	// LoadOf returns the load that a peer reported at the end of a response, after the body has been read. If it is
	// nil, only the load returned by RoundTrip is used.
	LoadOf func(*http.Response) (perigee.Load, bool)

	// RelayOf returns the region of the node that relays a peer's response, or "" if the path is direct. It may be nil.
	RelayOf func(*http.Response) perigee.Region

	// WithAccepted returns a context that makes RoundTrip call f as soon as the worker accepts the request. If it is
	// nil, acceptance is known only when the response header arrives.
	WithAccepted func(ctx context.Context, f func(perigee.Load)) context.Context

	// WithPatience returns a context that makes RoundTrip wait for a slow node until the request's deadline. It is used
	// for the last candidate, where giving up would fail the request. It may be nil.
	WithPatience func(context.Context) context.Context

	// Gone reports whether a node has been unreachable for so long that a request without another candidate should stop
	// waiting for it. If it is nil, requests do not wait for unreachable nodes.
	Gone func(perigee.NodeID) bool

	// Reconnect reports whether there is a connection to a node, and otherwise dials in the background. It must not block.
	// If it is nil, the first request after a node's ejection waits for the dial.
	Reconnect func(perigee.NodeID) (connected bool)

	// WarmUp loads a function on this node in the background. It is called whenever a request is forwarded only because
	// the function is cold here, and must not block. It may be nil.
	WarmUp func(*perigee.Function)
	// Wake is like WarmUp, for a container that has stopped on any node.
	Wake func(perigee.NodeID, perigee.RevisionID)
	// ExpectsReplica is called for a request that no node can take in a View. It reports whether the request should wait,
	// because the function's replicas are still starting. It must not block, and may be nil.
	ExpectsReplica func(view *perigee.View, function string) bool
	// Peer returns the authenticated node that forwarded a request. Forwarded requests that claim a different entry
	// node are rejected. If Peer is nil, the claim is trusted.
	Peer func(*http.Request) (perigee.NodeClaims, bool)

	OnHTTPS net.Listener // serves HTTPS, or nil; the Proxy closes it
	OnHTTP  net.Listener // serves plain HTTP, or nil; the Proxy closes it

	// OnHTTP3 is the UDP socket for HTTP/3. Clients must be able to reach it at the same address as HTTPS, because
	// Alt-Svc advertises only its port. The Proxy closes it. If it is nil, HTTP/3 is disabled.
	OnHTTP3 net.PacketConn

	// Mark is the prefix of QUIC connection IDs. Processes that share a port need different prefixes.
	Mark [4]byte

	// ResetKey is the QUIC stateless reset key, which lets clients detect immediately that the node has restarted. If
	// it is nil, they wait until their connection times out.
	ResetKey *[32]byte

	ProxyProtocol []netip.Prefix // load balancers that must begin each connection with a PROXY header
	Trusted       []netip.Prefix // proxies whose X-Forwarded-For and X-Forwarded-Proto are trusted

	// TrustedHeaders reach functions only from the proxies in Trusted, such as the user that one of them has logged in.
	TrustedHeaders []string

	RedirectHTTP bool   // redirect HTTP to HTTPS, unless a trusted proxy received the request over HTTPS
	DefaultHost  string // host whose certificate is served without SNI; default: the first in alphabetical order

	Disposable bool // see node.Config

	// SignWeb signs a certificate request with the cluster's web CA and returns the PEM chain, leaf first. The request
	// is DER with an ECDSA P-256 key and one DNS name from the View. It must honor ctx, and is required for HTTPS.
	SignWeb func(ctx context.Context, csrDER []byte) (chainPEM []byte, err error)
	// Shared returns the cluster-wide certificate for a host. If it is nil or returns nil, the cluster's own CA issues
	// one.
	Shared func(host string) *tls.Certificate

	// TicketKeys returns the cluster-wide session ticket keys for a host, newest first. If it is nil or returns no
	// keys, the process uses its own.
	TicketKeys func(host string) [][32]byte

	// Challenges returns the pending ACME challenges for a host. It may be nil.
	Challenges func(ctx context.Context, host string) []acme.Challenge

	// Messages handles a request from an external sender to a function's queue. It returns nil if the queue does not
	// accept external senders. The field may be nil if there are no queues.
	Messages func(r *http.Request, function, queue string) *http.Response

	// PasswordDigest returns the digest of the password in a secret that is stored under owner. If it is nil, functions with
	// password_secret refuse all clients.
	PasswordDigest func(ctx context.Context, owner string, secret *perigee.Secret) ([]byte, error)

	WebRoot *x509.Certificate // root that issued chains must verify against; nil skips the check
	CertDir string            // holds the web certificates and their keys; required for HTTPS

	Receipt string // default receipt level: "full", "region" or "off"; if empty, "region"
	// ServerTiming acts as if every manifest had server_timing.
	ServerTiming bool
	Steer        string // highest steering level that functions may allow: "off", "prefer" or "force" (the default)

	StallTimeout time.Duration // longest pause while a client sends or reads a body; default 60 s
	IdleTimeout  time.Duration // how long a connection may wait for a request; default 2 min

	// MinBodyRate is the minimum upload rate in bytes per second. It applies until the response begins, after a grace
	// period of StallTimeout. The default is 128, and a negative value disables the check.
	MinBodyRate int64

	MaxConns      int // limit on open client connections; default 20,000
	MaxConnsPerIP int // limit per IPv4 address or IPv6 /64; default 500

	Spans       Spans   // receives the spans of sampled traces; may be nil
	TraceSample float64 // fraction of requests without a trace context that are sampled, 0 to 1

	DisableCompression bool // never compress responses, even if the client accepts zstd, br or gzip

	CacheSize int64 // size of the response cache in bytes; default 64 MiB, negative disables it

	AccessLog io.Writer // receives one JSON line per request, in a single Write; may be nil

	// Observe is called after each request that this gateway received, and for those of RequestSummary.EntryNode. It must
	// not block, and may be nil.
	Observe func(RequestSummary)

	Logger  *slog.Logger // nil = slog.Default()
	Metrics *Metrics     // if nil, metrics are collected but not registered
}

const (
	defaultStallTimeout = 60 * time.Second
	defaultIdleTimeout  = 2 * time.Minute
	defaultMinBodyRate  = 128
	defaultCacheBytes   = 64 << 20

	defaultMaxConns      = 20_000
	defaultMaxConnsPerIP = 500
)

// Local runs functions on this node.
type Local interface {
	// Invoke runs revision rev of fn, loading it first if necessary. The deadline of ctx includes the function's
	// timeout. The response is written to w, which may implement [Reporter], [Accepter] and [LastCandidate]. The possible errors
	// are:
	//
	//  1. nil: w has the whole response.
	//  2. *perigee.HopError (overloaded, not-here, draining): the guest was not started, nothing was
	//     written to w, and r.Body was not read. Node may be empty.
	//  3. *GuestError: the guest ran and failed. If the response had begun it is aborted. Otherwise the
	//     client gets the status that corresponds to the fault.
	//  4. ctx's error: the deadline passed (504) or the client went away.
	//  5. any other error: this node failed (500).
	Invoke(ctx context.Context, fn *perigee.Function, rev perigee.RevisionID, w http.ResponseWriter, r *http.Request) (Result, error)

	// Load returns the load of a revision; the zero Load if it is not loaded. It is called often.
	Load(rev perigee.RevisionID) perigee.Load
}

// Hops sends requests to other nodes.
type Hops interface {
	// RoundTrip sends r to a node and returns the load that the node reported on accepting it. A *perigee.HopError
	// means that the guest was not started; after any other error it may have run. r.Body must not be read until the
	// worker has accepted the request.
	RoundTrip(ctx context.Context, to perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error)

	// RTT returns the smoothed round-trip time of a live connection.
	RTT(node perigee.NodeID) (time.Duration, bool)
}

// Result holds metadata about one invocation.
type Result struct {
	Start string // StartWarm, StartImage or StartCold; "" = not known
	Fuel  uint64 // instructions used; 0 = not measured

	// Partial means that the guest is still running, so Fuel is not final. It is set in results reported before Invoke
	// returns.
	Partial bool
	// StartTook is the duration of the cold start, or 0 if there was none or it is unknown.
	StartTook time.Duration
	// Exception is the uncaught exception behind a response with status 500, or "".
	Exception string
	// PublicFile means that the response is a static file that every client gets for this URL, without the code running.
	PublicFile bool
}

// The values of Result.Start.
const (
	StartWarm  = "warm"  // the revision was already loaded
	StartImage = "image" // a new instance was created from a snapshot
	StartCold  = "cold"  // the revision was loaded for this request
)

// Reporter is implemented by the response writers passed to Local.Invoke. A result reported before the response header
// is written appears in the receipt.
type Reporter interface{ Report(Result) }

// Accepter is implemented by the response writers of requests from other nodes. Accept tells the sender that the guest
// or its cold start is about to begin. The sender waits only a few hundred milliseconds for this. A *perigee.HopError
// returned after Accept still reaches the sender, but later. Accept may be called more than once.
type Accepter interface{ Accept() }

// LastCandidate is implemented by the response writers passed to Local.Invoke. Alone reports whether this node is the last
// candidate for the request, in which case the request may be queued for longer than a retry elsewhere would take.
type LastCandidate interface{ Alone() bool }

// validate checks the fields whose validity does not depend on a default.
func (cfg *Config) validate() error {
	switch {
	case cfg.Self == "" || cfg.Region == "":
		return fmt.Errorf("edgeproxy: Config.Self and Config.Region are required, got %q and %q", cfg.Self, cfg.Region)
	case cfg.View == nil || cfg.Local == nil || cfg.Hops == nil:
		return errors.New("edgeproxy: Config.View, Config.Local and Config.Hops are required")
	case cfg.OnHTTPS != nil && (cfg.SignWeb == nil || cfg.CertDir == ""):
		return errors.New("edgeproxy: HTTPS requires Config.SignWeb and Config.CertDir")
	case cfg.StallTimeout < 0 || cfg.IdleTimeout < 0:
		return errors.New("edgeproxy: timeouts can't be negative")
	case !(cfg.TraceSample >= 0 && cfg.TraceSample <= 1):
		return fmt.Errorf("edgeproxy: invalid TraceSample %v: expected a fraction from 0 to 1", cfg.TraceSample)
	case cfg.MaxConns < 0 || cfg.MaxConnsPerIP < 0:
		return errors.New("edgeproxy: connection limits can't be negative")
	case cfg.OnHTTP3 != nil && cfg.OnHTTPS == nil:
		return errors.New("edgeproxy: HTTP/3 needs HTTPS, where it is advertised to clients")
	}
	return nil
}

// applyDefaults checks cfg and fills in its zero fields.
func (cfg *Config) applyDefaults() error {
	if err := cfg.validate(); err != nil {
		return err
	}

	cfg.Receipt = cmp.Or(cfg.Receipt, ReceiptRegion)
	cfg.Steer = cmp.Or(cfg.Steer, steerForce)
	if !slices.Contains(steerLevels, cfg.Steer) {
		return fmt.Errorf("edgeproxy: invalid Steer level %q: expected one of %q", cfg.Steer, steerLevels)
	}
	trustedHeaders, err := canonicalTrustedHeaders(cfg.TrustedHeaders)
	if err != nil {
		return err
	}
	cfg.TrustedHeaders = trustedHeaders
	if err := cfg.applyNearerDefaults(); err != nil {
		return err
	}
	if !isValidReceiptLevel(cfg.Receipt) {
		return fmt.Errorf("edgeproxy: invalid receipt level %q: expected %q, %q or %q", cfg.Receipt, ReceiptFull, ReceiptRegion, ReceiptOff)
	}

	cfg.StallTimeout = cmp.Or(cfg.StallTimeout, defaultStallTimeout)
	cfg.IdleTimeout = cmp.Or(cfg.IdleTimeout, defaultIdleTimeout)
	cfg.CacheSize = cmp.Or(cfg.CacheSize, defaultCacheBytes)
	cfg.MinBodyRate = cmp.Or(cfg.MinBodyRate, defaultMinBodyRate)
	cfg.MaxConns = cmp.Or(cfg.MaxConns, defaultMaxConns)
	cfg.MaxConnsPerIP = cmp.Or(cfg.MaxConnsPerIP, defaultMaxConnsPerIP)

	if cfg.Measured == nil {
		cfg.Measured = func(netip.Addr, time.Duration) {}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.Metrics == nil {
		cfg.Metrics = NewMetrics(prometheus.NewRegistry())
	}
	return nil
}
