// Package certs manages HTTPS certificates and TLS session ticket keys. One node orders each certificate from a
// public CA and encrypts it for the nodes that may use it. Hosts without a public name use the cluster's own CA.
// Package edgeproxy serves the certificates to clients, and package acme implements the ACME protocol.
package certs

import (
	"log/slog"
	"net/http"
	"net/netip"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

// Config holds the dependencies shared by the types in this package.
type Config struct {
	Identity *identity.Node
	Epoch    uint32              // the cluster's current epoch
	CA       *identity.Authority // CA for hosts without a public name; nil unless this node is a signer
	Gossip   *gossip.Gossip
	Control  func(perigee.NodeID) http.RoundTripper // the control connection to a member
	Logger   *slog.Logger

	// These are for the checks of customers' domains.
	AllowDial func(netip.AddrPort) error // the outbound guard, which must admit the gateways' ports; nil refuses every address
	Resolvers []string                   // "HOST:PORT" of the only resolvers to ask; nil = the domain's name servers, or the machine's resolver
	Drill     bool                       // the cluster is a recovery drill, which checks nothing
}
