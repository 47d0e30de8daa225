package acme

import (
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/libdns/rfc2136"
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
		PropagationTimeout: dnsPropagationTimeout, Resolvers: d.Resolvers, TTL: recordTTL, Logger: zap.NewNop(),
	}}
}
