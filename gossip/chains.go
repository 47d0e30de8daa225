package gossip

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/identity"
)

// maxSigners limits the number of cached certificate chains. A signer gets a new chain every two weeks.
const maxSigners = 4096

// signerCache caches verified certificate chains, so that a chain used in thousands of records is verified once. It is
// safe for concurrent use.
type signerCache struct {
	mu    sync.Mutex            // guards known
	known map[string]nodeSigner // keyed by leaf certificate
}

// nodeSigner is the identity proved by a certificate chain, with its validity period.
type nodeSigner struct {
	root       *x509.Certificate
	chain      [][]byte
	claims     perigee.NodeClaims
	key        ed25519.PublicKey
	from, till time.Time
}

// verify checks that chain was valid at the given time and returns the node that it identifies.
func (s *signerCache) verify(root *x509.Certificate, cluster perigee.ClusterID, chain [][]byte, at time.Time) (nodeSigner, error) {
	if len(chain) > 0 {
		s.mu.Lock()
		known, ok := s.known[string(chain[0])]
		s.mu.Unlock()
		if ok && known.root.Equal(root) && slices.EqualFunc(known.chain, chain, bytes.Equal) && !at.Before(known.from) && !at.After(known.till) {
			return known, nil
		}
	}
	claims, leaf, err := identity.VerifyNode(root, cluster, chain, at)
	if err != nil {
		return nodeSigner{}, fmt.Errorf("certificate of the signer: %w", err)
	}
	if at.Before(leaf.NotBefore) { // release 0.1.0 enforces this, and all releases must store the same records
		return nodeSigner{}, fmt.Errorf("certificate of the signer %s is not valid until %s, which is after the record's timestamp %s: correct that node's clock so that it obtains a new certificate", claims.ID, timeText(leaf.NotBefore), timeText(at))
	}
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return nodeSigner{}, fmt.Errorf("certificate of the signer has a %T, want an Ed25519 key", leaf.PublicKey)
	}
	proved := nodeSigner{root: root, chain: chain, claims: claims, key: key, from: root.NotBefore, till: leaf.NotAfter} // CA expiry is ignored
	for _, der := range chain {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nodeSigner{}, fmt.Errorf("certificate of the signer: %w", err)
		}
		if cert.NotBefore.After(proved.from) {
			proved.from = cert.NotBefore
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known == nil || len(s.known) >= maxSigners {
		s.known = map[string]nodeSigner{}
	}
	s.known[string(chain[0])] = proved
	return proved, nil
}
