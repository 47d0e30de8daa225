// Package perigee defines the shared types of an edge-distributed function gateway: nodes, regions, functions,
// revisions, placement policies, and the View, an immutable snapshot of one node's knowledge of the cluster.
//
// The package does no I/O, starts no goroutines and holds no locks. It imports only the standard library, so every
// other package can depend on it. Values reachable from a View are shared between goroutines and must never be
// modified; the View's writer builds new ones instead.
//
// Only the Go names that the manual shows stay compatible. They are in this package, node/admin and the Go SDK in guest.
package perigee

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// Version is the release version. It is not overridden at build time, so update it in the commit that is tagged.
const Version = "0.11.0"

// NodeID names a node. It is a DNS label, unique in the cluster, and never reused for another key.
type NodeID string

// Region is the operator's code for a place, for example "fra". It is a DNS label.
type Region string

// ClusterID identifies a cluster: 16 hexadecimal digits chosen at random by cluster init.
type ClusterID string

// KeyID is the short name of a public key: "k" and 16 hexadecimal digits of its BLAKE3 digest.
type KeyID string

// RevisionID names a revision of a function: the first 12 hexadecimal digits of the digest of the
// signed record that introduced it.
type RevisionID string

// MaxLabel is the longest DNS label, in bytes (RFC 1035, section 2.3.4).
const MaxLabel = 63

// CheckLabel returns a descriptive error unless s is a lowercase DNS label: 1 to 63 characters from a-z, 0-9 and '-',
// not starting or ending with '-' (RFC 1123, section 2.1).
func CheckLabel(s string) error {
	switch {
	case s == "":
		return fmt.Errorf("the name is empty: use 1 to %d of a-z, 0-9 and '-'", MaxLabel)
	case len(s) > MaxLabel:
		return fmt.Errorf("%q has %d characters: use at most %d", s, len(s), MaxLabel)
	case s[0] == '-' || s[len(s)-1] == '-':
		return fmt.Errorf("%q starts or ends with '-': use a letter or a digit there", s)
	}
	for _, c := range s {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' {
			return fmt.Errorf("%q contains %q: use only a-z, 0-9 and '-'", s, c)
		}
	}
	return nil
}

// CheckHost validates a route's host name: lowercase DNS labels joined by dots, at most 253 bytes, without a port or
// trailing dot.
func CheckHost(s string) error {
	if len(s) > 253 {
		return fmt.Errorf("host name %q has %d characters: use at most 253", s, len(s))
	}
	for label := range strings.SplitSeq(s, ".") {
		if err := CheckLabel(label); err != nil {
			return fmt.Errorf("host name %q: %w", s, err)
		}
	}
	return nil
}

// CheckEnvName validates the name of a guest environment variable.
func CheckEnvName(s string) error {
	const maxEnvName = 128
	for i, r := range s {
		digit := '0' <= r && r <= '9'
		letter := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') || r == '_'
		if (!letter && (!digit || i == 0)) || i >= maxEnvName {
			return fmt.Errorf("%.80q is not a valid name: use letters, digits and '_', and do not start with a digit", s)
		}
	}
	if s == "" {
		return fmt.Errorf("the name is empty: use letters, digits and '_', and do not start with a digit")
	}
	return nil
}

// Digest is a BLAKE3 digest of 32 bytes. Package internal/cluster/digest computes it.
type Digest [32]byte

const digestPrefix = "b3:"

// String returns the digest as "b3:" and 64 hexadecimal digits.
func (d Digest) String() string { return digestPrefix + hex.EncodeToString(d[:]) }

// Short returns the first 12 hexadecimal digits, for display and identifiers.
func (d Digest) Short() string { return hex.EncodeToString(d[:6]) }

// IsZero reports whether d is the zero value, which no content has in practice.
func (d Digest) IsZero() bool { return d == Digest{} }

// ParseDigest parses the format produced by Digest.String.
func ParseDigest(s string) (Digest, error) {
	var d Digest
	body, ok := strings.CutPrefix(s, digestPrefix)
	if !ok || len(body) != hex.EncodedLen(len(d)) {
		return d, fmt.Errorf("invalid digest %.80q: expected %q and 64 hexadecimal digits", s, digestPrefix)
	}
	if _, err := hex.Decode(d[:], []byte(body)); err != nil {
		return Digest{}, fmt.Errorf("parse digest %.80q: %w", s, err)
	}
	return d, nil
}

// MarshalText encodes the digest in the same format as String.
func (d Digest) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText parses the format produced by String.
func (d *Digest) UnmarshalText(b []byte) (err error) {
	*d, err = ParseDigest(string(b))
	return err
}
