// Package dns is an authoritative name server that resolves the cluster's hosts to the best gateways for each client.
// Any node can run it. Answers are derived from the View, so they omit draining or failed nodes and include a function
// as soon as it is live.
//
// Clients are located by EDNS Client Subnet (RFC 7871), or else by their resolver's address. They get the gateways of
// the nearest region and of regions that are about as near; see package gateways. Gateways outside a host's residency
// are never returned.
//
// It also serves configured TXT and CAA records, and the pending dns-01 challenges that issuers gossip.
//
// The server follows RFC 1034 and RFC 2308. It refuses recursion, zone transfers and names outside its zones, and gives
// minimal responses to ANY (RFC 8482). It limits the response rate per network because UDP sources can be spoofed. It
// stores nothing and does not support DNSSEC.
//
// Run owns all goroutines.
package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/osnet"
	"github.com/perigee-edge/perigee/placement/ingress"
)

// Config configures a Server. It must not be modified after New.
type Config struct {
	View func() *perigee.View // returns this node's view of the cluster; called once per query
	// Choose returns the gateway addresses for a host and client, best first within each IP version. The result is
	// empty if no permitted gateway is available.
	Choose  func(v *perigee.View, host string, client netip.Addr) []netip.Addr
	Listen  string   // UDP and TCP address; required
	Zones   []string // lower-case names, such as "fn.example.com"; at least one
	Servers []string // names of the zones' name servers, as the parent zone delegates to them; at least one
	// ServerNodes says which node is behind a name in Servers. It matters only for names within the zones. Names
	// without an entry are spread over the other nodes that serve the zone.
	ServerNodes map[string]perigee.NodeID
	Records     []string     // TXT and CAA records in zone file syntax, with full names
	Rate        int          // UDP responses per second for each client network; default 200
	Logger      *slog.Logger // nil = slog.Default()
	Metrics     *Metrics     // nil = not exported
}

const (
	addressTTL   = ingress.AddressTTL
	negativeTTL  = 5 * time.Second // short, because a missing name may be deployed at any moment
	zoneTTL      = time.Hour       // TTL of SOA and NS records
	recordTTL    = 5 * time.Minute // default TTL of configured records
	challengeTTL = time.Second     // a second attempt has a new value, which a cached one must not hide

	defaultResponsesPerSecond = 200             // responses per second per network; resolvers cache each for addressTTL
	maxUDPResponseBytes       = 1232            // maximum UDP response size (DNS Flag Day 2020)
	maxTCPConns               = 256             // concurrent TCP connections
	tcpTimeout                = 5 * time.Second // read, write and idle timeout
)

// Server is a DNS server. Its methods are safe for concurrent use.
type Server struct {
	conf          Config
	records       map[string][]dns.RR // Config.Records by name; their parent names have an empty entry
	udp           net.PacketConn
	tcp           net.Listener
	rateLimiter   *responseRateLimiter
	parentDomains atomic.Pointer[parentDomainIndex]
	logger        *slog.Logger
}

// New opens the sockets. Call Run to serve them.
func New(conf Config) (*Server, error) {
	if conf.View == nil || conf.Choose == nil || len(conf.Zones) == 0 || len(conf.Servers) == 0 {
		return nil, errors.New("set up DNS: the Config fields View, Choose, Zones and Servers are required")
	}

	if conf.Rate == 0 {
		conf.Rate = defaultResponsesPerSecond
	}
	if conf.Logger == nil {
		conf.Logger = slog.Default()
	}
	if conf.Metrics == nil {
		conf.Metrics = NewMetrics(nil)
	}

	s := &Server{conf: conf, rateLimiter: newResponseRateLimiter(conf.Rate), logger: conf.Logger}
	var err error
	if s.records, err = parseRecords(conf.Records, conf.Zones); err != nil {
		return nil, err
	}

	for range 10 { // with port 0, the chosen UDP port may already be in use for TCP
		if err = s.listen(); err == nil || !strings.HasSuffix(conf.Listen, ":0") {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("listen for DNS: %w", err)
	}
	return s, nil
}

func (s *Server) listen() (err error) {
	if s.udp, err = osnet.ListenUDP(s.conf.Listen); err != nil {
		return err
	}
	if s.tcp, err = osnet.ListenTCP(s.udp.LocalAddr().String()); err != nil {
		s.udp.Close()
	}
	return err
}

// Addr returns the address of the sockets.
func (s *Server) Addr() string { return s.udp.LocalAddr().String() }

// Close closes the sockets. Run also closes them before it returns.
func (s *Server) Close() { s.udp.Close(); s.tcp.Close() }

// Run serves queries until ctx is canceled.
func (s *Server) Run(ctx context.Context) error {
	servers := []*dns.Server{
		{
			PacketConn:    s.udp,
			Handler:       dns.HandlerFunc(s.serveUDP),
			UDPSize:       maxUDPResponseBytes,
			MsgAcceptFunc: acceptOnlyQueries,
		},
		{
			Listener:      &connLimitListener{s.tcp, make(chan struct{}, maxTCPConns)},
			Handler:       dns.HandlerFunc(s.serveTCP),
			ReadTimeout:   tcpTimeout,
			WriteTimeout:  tcpTimeout,
			IdleTimeout:   func() time.Duration { return tcpTimeout },
			MaxTCPQueries: 100,
			MsgAcceptFunc: acceptOnlyQueries,
		},
	}

	errs := make(chan error, len(servers))
	var started sync.WaitGroup
	for _, server := range servers {
		started.Add(1)
		server.NotifyStartedFunc = started.Done
		go func() { errs <- server.ActivateAndServe() }()
	}

	var err error
	pending := len(servers)
	select {
	case <-ctx.Done():
	case err = <-errs: // a server failed or could not start
		pending--
	}

	// Shutdown has no effect on a server that has not started yet.
	if err == nil {
		started.Wait()
	}
	for _, server := range servers {
		_ = server.Shutdown() // fails only if the server is not running
	}
	s.Close()

	for range pending {
		if e := <-errs; err == nil && ctx.Err() == nil {
			err = e
		}
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve DNS: %w", err)
	}
	return nil
}

// acceptOnlyQueries admits every query, because buildReply does the validation. It drops responses to prevent
// loops between servers.
func acceptOnlyQueries(h dns.Header) dns.MsgAcceptAction {
	const response = 1 << 15
	if h.Bits&response != 0 {
		return dns.MsgIgnore
	}
	return dns.MsgAccept
}

func (s *Server) serveUDP(w dns.ResponseWriter, req *dns.Msg) {
	from := addrOf(w.RemoteAddr())
	switch s.rateLimiter.decide(from, time.Now()) {
	case actionDrop:
		s.conf.Metrics.Answers.WithLabelValues("dropped").Inc()
		return
	case actionTruncate: // a real client asks again over TCP, whose source can't be forged
		m := new(dns.Msg).SetReply(req)
		m.Truncated = true
		s.write(w, m, "truncated")
		return
	}
	m := s.buildReply(req, from)
	size := dns.MinMsgSize
	if opt := req.IsEdns0(); opt != nil {
		size = min(max(int(opt.UDPSize()), dns.MinMsgSize), maxUDPResponseBytes)
	}
	m.Truncate(size)
	s.write(w, m, resultLabel(m))
}

func (s *Server) serveTCP(w dns.ResponseWriter, req *dns.Msg) {
	m := s.buildReply(req, addrOf(w.RemoteAddr()))
	s.write(w, m, resultLabel(m))
}

func (s *Server) write(w dns.ResponseWriter, m *dns.Msg, result string) {
	s.conf.Metrics.Answers.WithLabelValues(result).Inc()
	if err := w.WriteMsg(m); err != nil {
		s.logger.Debug("cannot send DNS response", "err", err)
	}
}

// resultLabel returns the metric label for a response.
func resultLabel(m *dns.Msg) string {
	switch {
	case m.Rcode == dns.RcodeSuccess && len(m.Answer) > 0:
		return "answered"
	case m.Rcode == dns.RcodeSuccess:
		return "empty"
	case m.Rcode == dns.RcodeNameError:
		return "unknown"
	case m.Rcode == dns.RcodeServerFailure:
		return "failed"
	}
	return "refused"
}

func addrOf(a net.Addr) netip.Addr {
	ap, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap().WithZone("")
}

// connLimitListener is a listener with a bounded number of open connections; more wait in the kernel.
type connLimitListener struct {
	net.Listener
	semaphore chan struct{} // holds one token for each open connection; never closed
}

func (l *connLimitListener) Accept() (net.Conn, error) {
	l.semaphore <- struct{}{}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.semaphore
		return nil, err
	}
	return &connLimitConn{Conn: c, release: sync.OnceFunc(func() { <-l.semaphore })}, nil
}

type connLimitConn struct {
	net.Conn
	release func()
}

func (c *connLimitConn) Close() error {
	defer c.release()
	return c.Conn.Close()
}

// zoneOf returns the zone that a name belongs to; "" if none.
func (s *Server) zoneOf(name string) string {
	best := ""
	for _, z := range s.conf.Zones {
		if ingress.InZone(name, z) && len(z) > len(best) {
			best = z
		}
	}
	return best
}

// parentDomainIndex holds the parent names of all hosts, such as "b.example" for "a.b.example". These empty
// non-terminals exist but have no records.
type parentDomainIndex struct {
	builtFromState *perigee.Desired
	parentDomains  map[string]bool
}

// hasHostInSubdomain reports whether any host is a subdomain of name. The index is rebuilt when the desired state
// changes.
func (s *Server) hasHostInSubdomain(d *perigee.Desired, name string) bool {
	a := s.parentDomains.Load()
	if a == nil || a.builtFromState != d {
		a = &parentDomainIndex{d, map[string]bool{}}
		targets := "*." + d.Domain // they exist even if all functions have custom hosts
		for _, host := range append(slices.Collect(d.Hosts()), targets) {
			for {
				_, parent, ok := strings.Cut(host, ".")
				if !ok || a.parentDomains[parent] {
					break
				}
				a.parentDomains[parent] = true
				host = parent
			}
		}
		s.parentDomains.Store(a)
	}
	return a.parentDomains[name]
}
