// Package identity implements authentication within a cluster: certificate authorities, node certificates with signed
// claims, node and user keys, join tokens, and the TLS configurations that verify them. Authorization belongs to
// package gossip, and callers supply their own revocation checks. The package opens no connections and starts no
// goroutines. Only SaveSecret, LoadSecret, SaveKey and LoadKey access files.
//
// # Certificates
//
// The mesh uses Ed25519 throughout. It has a root (path length 1), an intermediate held by signer nodes (path length
// 0), and node certificates that last 30 days. A leaf is backdated by a day, but not beyond its issuer's start, because
// the issuer's clock may be hours ahead. Node verification also accepts a leaf that is not valid yet.
//
// CA expiry is ignored for both issuance and verification. A CA is treated as a trust anchor, consisting of a name and
// a key (RFC 5280, section 6.1), and lasts until the end of its epoch. The root key is not on any node, so an enforced
// expiry would stop all nodes at the same moment. Manually renewed intermediates would cause an outage whenever an
// operator forgot them, and distributing a second root would not help tokens, which know only the first.
//
// Expiry dates still matter to clients that install the web CA, whose root lasts only 10 years in a cluster that release
// 0.1.0 created. For those clients, signers reissue the web CA certificate with the same name and key.
//
// A CA's common name identifies its cluster: "Perigee <cluster> mesh CA", "Perigee <cluster> mesh intermediate CA" or,
// for hosts without a public name, "Perigee <cluster> web CA". The web CA and its 7-day certificates use ECDSA P-256,
// because browsers do not accept Ed25519.
//
// A node's identity is a URI, the only subject alternative name in its certificate:
//
//	perigee://<cluster>/node/<id>?label=<k>%3D<v>&region=<region>&role=<role>&zone=<zone>
//
// The query is sorted by key, then by value, and escaped as by url.Values.Encode. The region is required, and other
// empty fields are omitted. The extension must match this canonical encoding byte for byte. A chain is a list of DER
// certificates, leaf first, each signed by the next. It omits the root unless documented otherwise.
//
// # Tokens
//
// A token is a single line: "pgt1_" followed by the unpadded base64url encoding (RFC 4648, section 5) of these fields,
// with sizes in bytes:
//
//	version 1 | kind 1 | genesis digest 32 | seed 32 | length 1, signer | count 1, { length 1, address } | CRC-32 4
//
// The kind is 1 for a node, 2 for a deploy key and 3 for an operator key. The seed is an Ed25519 seed; the cluster
// knows only its public key. The CRC (IEEE, big-endian) covers all preceding bytes. It detects copy-and-paste errors
// and provides no security.
//
// # Proof of possession
//
// The bearer of a token signs a message with the token's key; a node that renews its certificate uses its own key. The
// message consists of "perigee join v1\x00", 32 bytes from the TLS exporter with ExporterLabel and no context, and the
// BLAKE3 digest of the request body. The exporter binds the signature to the connection, so a rogue server cannot
// replay it.
package identity

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
)

// Certificate lifetimes. A node renews after half of NodeLifetime, and can still renew after expiry.
const (
	RootLifetime         = 18263 * day // fifty years; only web clients enforce CA expiry
	IntermediateLifetime = RootLifetime
	NodeLifetime         = 30 * day
	WebLifetime          = 7 * day

	day = 24 * time.Hour

	leafBackdate = day     // tolerates an issuer whose clock is hours ahead
	caBackdate   = 2 * day // a CA must be valid before its first backdated leaf
)

// NewKey generates an Ed25519 key for a node or user.
func NewKey() (ed25519.PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make key: %w", err)
	}
	return key, nil
}

// NewClusterID returns a random cluster ID of 16 hexadecimal digits.
func NewClusterID() perigee.ClusterID {
	var b [8]byte
	rand.Read(b[:]) // crypto/rand.Read never returns an error
	return perigee.ClusterID(hex.EncodeToString(b[:]))
}

// checkClusterID validates the format of a cluster ID.
func checkClusterID(c perigee.ClusterID) error {
	b, err := hex.DecodeString(string(c))
	if err != nil || len(b) != 8 || hex.EncodeToString(b) != string(c) {
		return fmt.Errorf("cluster name %.40q: want 16 hexadecimal digits in lower case", c)
	}
	return nil
}
