// Package egress handles a function's outbound traffic: the guest's own requests (Transport) and requests proxied to
// its upstream origin or function (Next).
//
// Two checks prevent server-side request forgery (SSRF). The URL's origin must be listed in the function's manifest,
// which allows nothing by default. The resolved address must then pass the Guard, which allows only public addresses
// unless the operator adds others. Redirects are returned like any other response, so following one is a new request
// that is checked again. No HTTP proxy is used, and functions do not share connections.
//
// Routing to other functions is delegated to the Functions interface, and parsing of rules to package origin. Apart
// from those of http.Transport, the only goroutines serve calls to other functions and exit with the request.
package egress

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// Functions runs other functions of the cluster.
type Functions interface {
	// ServeFunction handles a request for the named function as the gateway would, on any node that placement allows.
	// The URL has only a path and query. An unknown function yields 404. It may panic with http.ErrAbortHandler to
	// abort the response.
	ServeFunction(name string, w http.ResponseWriter, r *http.Request)
}

// Resolver resolves host names. *net.Resolver implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// Limits holds the concurrency, time and size limits for outbound requests. A zero field selects its default.
type Limits struct {
	MaxNodeRequests  int           // concurrent requests, which functions share (see slots); default 4096
	MaxNodeConns     int           // open connections, shared likewise; default 4096
	DialTimeout      time.Duration // timeout for DNS, waiting for a connection slot and connecting; default 10 s
	TLSTimeout       time.Duration // TLS handshake timeout; default 10 s
	HeaderTimeout    time.Duration // timeout for response headers after the request is sent; default 60 s
	MaxHeaderBytes   int64         // maximum size of the response headers; default 48 KiB
	MaxResponseBytes int64         // maximum size of a response body; default 1 GiB
}

const defaultSlots = 4096

// DefaultMaxResponseBytes is the default of Limits.MaxResponseBytes.
const DefaultMaxResponseBytes = 1 << 30

// LimitsFor returns the limits of a node with a memory budget in bytes and a number of file descriptors. 0 means unknown.
func LimitsFor(memory int64, files uint64) Limits {
	const (
		memoryPerSlot = 256 << 10 // several times a connection's buffers, which are outside the budget
		maxSlots      = 32768     // one function's part fits into Linux's default range of local ports
	)
	n := int(min(max(defaultSlots, memory/memoryPerSlot), maxSlots))
	l := Limits{MaxNodeRequests: n, MaxNodeConns: n}
	if files > 0 {
		l.MaxNodeConns = int(min(uint64(n), files/2)) // Each call usually has a client's connection too.
	}
	return l
}

func (l Limits) withDefaults() Limits {
	l.MaxNodeRequests = cmp.Or(l.MaxNodeRequests, defaultSlots)
	l.MaxNodeConns = cmp.Or(l.MaxNodeConns, defaultSlots)
	l.DialTimeout = cmp.Or(l.DialTimeout, 10*time.Second)
	l.TLSTimeout = cmp.Or(l.TLSTimeout, 10*time.Second)
	l.HeaderTimeout = cmp.Or(l.HeaderTimeout, 60*time.Second)
	l.MaxHeaderBytes = cmp.Or(l.MaxHeaderBytes, 48<<10)
	l.MaxResponseBytes = cmp.Or(l.MaxResponseBytes, DefaultMaxResponseBytes)
	return l
}

// Config configures an Egress. It must not be modified after New.
type Config struct {
	Guard     Guard
	Functions Functions // if nil, calls to other functions get status 404
	Resolver  Resolver  // default net.DefaultResolver
	Limits    Limits
	Drill     bool         // denies all connections and DNS queries; functions can still call each other
	Logger    *slog.Logger // default slog.Default()
	Metrics   *Metrics     // default: unregistered metrics

	// AllowCoversAnyHost applies Guard.Allow to the rules for any host too, so that they reach a developer's mocks.
	AllowCoversAnyHost bool
}

// Egress creates the outbound transports for a node's functions. It is safe for concurrent use.
type Egress struct {
	cfg          Config // with its defaults filled in
	publicGuard  Guard  // guard without its exceptions, for hosts that a function does not list by name
	requestSlots *slots
	connSlots    *slots
	createdAt    time.Time
}

// New returns an Egress. It starts nothing.
func New(c Config) (*Egress, error) {
	l := c.Limits
	if l.MaxNodeRequests < 0 || l.MaxNodeConns < 0 || l.DialTimeout < 0 || l.TLSTimeout < 0 || l.HeaderTimeout < 0 || l.MaxHeaderBytes < 0 || l.MaxResponseBytes < 0 {
		return nil, errors.New("egress: a limit is negative: use 0 for its default")
	}

	c.Limits = l.withDefaults()
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Resolver == nil {
		c.Resolver = net.DefaultResolver
	}
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}

	publicGuard := c.Guard
	if !c.AllowCoversAnyHost {
		publicGuard.Allow, publicGuard.publicOnly = nil, true
	}

	return &Egress{
		cfg:          c,
		publicGuard:  publicGuard,
		requestSlots: newSlots(c.Limits.MaxNodeRequests),
		connSlots:    newSlots(c.Limits.MaxNodeConns),
		createdAt:    time.Now(),
	}, nil
}

// parseRules parses a manifest's outbound list, which was already validated at signing time.
func parseRules(list []string) ([]origin.Rule, error) {
	rules := make([]origin.Rule, 0, len(list))
	for _, s := range list {
		r, err := origin.ParseRule(s)
		if err != nil {
			return nil, err
		}
		rules = append(rules, r)
	}
	return rules, nil
}

// CheckAddress applies the guard to a connection that the node makes to check a customer's domain. That may lead to any
// address of a gateway, so the cluster's own ports 80 and 443 count as anybody's.
func (e *Egress) CheckAddress(a netip.AddrPort) error {
	guard := e.cfg.Guard
	if a.Port() == 80 || a.Port() == 443 {
		guard.IsClusterEndpoint = nil
	}
	return guard.Check(a)
}
