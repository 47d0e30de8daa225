package acme

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/libdns/rfc2136"
	rfc8555 "github.com/mholt/acmez/v3/acme"
	"go.uber.org/zap"
)

// DNS configures a name server that accepts dynamic updates (RFC 2136) signed with TSIG (RFC 8945). BIND, Knot,
// PowerDNS and many DNS providers support them.
type DNS struct {
	Server    string // "HOST:PORT" of the name server
	KeyName   string
	Algorithm string   // for example "hmac-sha256"
	Key       string   // the TSIG secret, in base64
	Resolvers []string // "HOST:PORT" of servers for propagation checks; default: the authoritative servers
}

const (
	dnsPropagationTimeout = 2 * time.Minute // timeout for an update to reach the zone's servers
	recordTTL             = time.Minute
)

func (d *DNS) solver() *certmagic.DNS01Solver {
	return &certmagic.DNS01Solver{DNSManager: certmagic.DNSManager{
		DNSProvider:        &rfc2136.Provider{KeyName: d.KeyName, KeyAlg: d.Algorithm, Key: d.Key, Server: d.Server},
		PropagationTimeout: dnsPropagationTimeout,
		Resolvers:          d.Resolvers,
		TTL:                recordTTL,
		Logger:             zap.NewNop(),
	}}
}

// OrderWithTXT is like OrderWithChallenge, but the caller serves the dns-01 challenge. publish must return once all
// name servers answer with the TXT value. The caller removes the record afterwards.
func (c *Client) OrderWithTXT(ctx context.Context, a *Account, name string, replaces *x509.Certificate, publish func(ctx context.Context, value string) error) (*Certificate, error) {
	return c.order(ctx, a, name, replaces, rfc8555.ChallengeTypeDNS01, txtSolver(publish))
}

// txtSolver implements acmez.Solver with the publish function of OrderWithTXT.
type txtSolver func(ctx context.Context, value string) error

func (publish txtSolver) Present(ctx context.Context, ch rfc8555.Challenge) error {
	return publish(ctx, ch.DNS01KeyAuthorization())
}

func (txtSolver) CleanUp(context.Context, rfc8555.Challenge) error { return nil }
