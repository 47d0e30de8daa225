// Package digest computes the BLAKE3 digests that identify bundles, records and keys. It is separate from the root
// package, which imports only the standard library.
package digest

import (
	"hash"

	"github.com/zeebo/blake3"

	"github.com/perigee-edge/perigee"
)

// Sum returns the digest of b.
func Sum(b []byte) perigee.Digest { return blake3.Sum256(b) }

// New returns a hash whose Sum is a digest of 32 bytes.
func New() hash.Hash { return blake3.New() }

// FromHash returns the digest of the data written to h, which must come from New.
func FromHash(h hash.Hash) (d perigee.Digest) {
	h.Sum(d[:0])
	return d
}
