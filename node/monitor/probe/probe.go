// Package probe sends the TLS handshakes, DNS queries and HTTP requests with which nodes check each other as visitors
// would. Package ingress decides who probes what. A probe contacts only the address that it is given: it resolves no
// name, uses no proxy and follows no redirect. Checker.Run and Prober.Run own the goroutines.
package probe

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"
	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement/ingress"
)

const (
	queryAttempts  = 3 // as a resolver does, repeat a query that may have been lost
	queryTimeout   = 3 * time.Second
	maxHeaderBytes = 64 << 10

	errOtherServer      = wrongResponse("another server responds")
	errNotAuthoritative = wrongResponse("no authoritative answer")
	errNoResponse       = wrongResponse("no valid response")
)

// Client probes the members of one cluster.
type Client struct{ Cluster perigee.ClusterID }

// Probe returns nil if the service at addr answers for name, which is a zone or a host.
func (c Client) Probe(ctx context.Context, s ingress.Service, addr netip.AddrPort, name string) error {
	// Nothing secret is sent, and each gateway checks its certificates itself.
	unverified := &tls.Config{ServerName: name, InsecureSkipVerify: true}

	switch s {
	case ingress.DNSOverUDP:
		return queryZone(ctx, "udp", addr, name)
	case ingress.DNSOverTCP:
		return queryZone(ctx, "tcp", addr, name)
	case ingress.HTTP3:
		transport := &http3.Transport{
			TLSClientConfig:        unverified,
			MaxResponseHeaderBytes: maxHeaderBytes,
			QUICConfig:             &quic.Config{InitialPacketSize: 1200}, // fits every path
			Dial: func(ctx context.Context, _ string, t *tls.Config, q *quic.Config) (*quic.Conn, error) {
				return quic.DialAddr(ctx, addr.String(), t, q)
			},
		}
		defer transport.Close()
		return c.request(ctx, transport, "https", name)
	}

	// A Transport keeps connecting after its request is canceled, so the connection is bound to ctx here.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	transport := &http.Transport{
		TLSClientConfig:        unverified,
		MaxResponseHeaderBytes: maxHeaderBytes,
		DisableKeepAlives:      true,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return dial(ctx, "tcp", addr)
		},
	}
	if s == ingress.PlainHTTP {
		return c.request(ctx, transport, "http", name)
	}
	return c.request(ctx, transport, "https", name)
}

// dial returns a connection that is closed when ctx is done.
func dial(ctx context.Context, network string, addr netip.AddrPort) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr.String())
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	return conn, nil
}

func (c Client) request(ctx context.Context, transport http.RoundTripper, scheme, host string) error {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+host+ingress.ProbePath, nil)
	if err != nil {
		return err
	}
	token, want := ingress.ProbeTokens(c.Cluster)
	r.Header.Set(ingress.ProbeHeader, token)
	r.Header.Set("User-Agent", "perigee-probe")

	resp, err := transport.RoundTrip(r)
	if err != nil {
		return errors.Join(ctx.Err(), err, errNoResponse)
	}
	resp.Body.Close()

	// A proxy in front may send visitors to HTTPS itself.
	redirected := scheme == "http" && strings.HasPrefix(resp.Header.Get("Location"), "https://"+host)
	if resp.Header.Get(ingress.ProbeHeader) != want && !redirected {
		return errOtherServer
	}
	return nil
}

func queryZone(ctx context.Context, network string, addr netip.AddrPort, zone string) error {
	query := new(dns.Msg).SetQuestion(dns.Fqdn(zone), dns.TypeSOA)
	query.RecursionDesired = false

	reply, err := exchange(ctx, network, addr, query)
	for attempt := 1; err != nil && attempt < queryAttempts; attempt++ {
		reply, err = exchange(ctx, network, addr, query)
	}

	switch {
	case err != nil:
		return errors.Join(ctx.Err(), err, errNoResponse)
	case reply.Truncated: // the server limits the rate of this network
		return nil
	case !reply.Authoritative || len(reply.Answer) == 0:
		return errNotAuthoritative
	}
	return nil
}

func exchange(ctx context.Context, network string, addr netip.AddrPort, query *dns.Msg) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	conn, err := dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}

	client := dns.Client{Timeout: queryTimeout}
	reply, _, err := client.ExchangeWithConn(query, &dns.Conn{Conn: conn})
	if err != nil {
		return nil, errors.Join(ctx.Err(), err)
	}
	return reply, nil
}
