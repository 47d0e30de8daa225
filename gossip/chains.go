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
	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

// maxCachedSigners limits the number of cached certificate chains. A signer gets a new chain every two weeks.
const maxCachedSigners = 4096

// signerCache caches verified certificate chains, so that a chain used in thousands of records is verified once. It is
// safe for concurrent use.
type signerCache struct {
	mu         sync.Mutex            // guards byLeafCert
	byLeafCert map[string]nodeSigner // keyed by leaf certificate
}

// nodeSigner is the identity proved by a certificate chain, with its validity period.
type nodeSigner struct {
	root                *x509.Certificate
	chain               [][]byte
	claims              *perigee.NodeClaims
	key                 ed25519.PublicKey
	notBefore, notAfter time.Time
}

// verify checks that chain was valid at the given time and returns the node that it identifies.
func (s *signerCache) verify(root *x509.Certificate, cluster perigee.ClusterID, chain [][]byte, at time.Time) (nodeSigner, error) {
	if len(chain) > 0 {
		s.mu.Lock()
		known, ok := s.byLeafCert[string(chain[0])]
		s.mu.Unlock()
		if ok && known.matches(root, chain) && known.validAt(at) {
			return known, nil
		}
	}

	// VerifyNode rejects an expired leaf, but accepts one that is not valid yet. It does not check revocation.
	claims, leaf, err := identity.VerifyNode(root, cluster, chain, at)
	if err != nil {
		return nodeSigner{}, fmt.Errorf("check the certificate of the node that signed the record: %w", err)
	}
	if at.Before(leaf.NotBefore) { // release 0.1.0 enforces this, and all releases must store the same records
		return nodeSigner{}, fmt.Errorf("certificate of the signer %s is not valid until %s, which is after the record's timestamp %s: correct that node's clock so that it obtains a new certificate", claims.ID, formatTime(leaf.NotBefore), formatTime(at))
	}
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return nodeSigner{}, fmt.Errorf("the signing node's certificate has a key of type %T, want an Ed25519 key", leaf.PublicKey)
	}

	// The result holds from the latest start in the chain until the leaf expires. CA expiry is ignored.
	proved := nodeSigner{
		root:      root,
		chain:     chain,
		claims:    &claims,
		key:       key,
		notBefore: root.NotBefore,
		notAfter:  leaf.NotAfter,
	}
	for _, der := range chain {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nodeSigner{}, fmt.Errorf("check the certificate of the node that signed the record: %w", err)
		}
		if cert.NotBefore.After(proved.notBefore) {
			proved.notBefore = cert.NotBefore
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byLeafCert == nil || len(s.byLeafCert) >= maxCachedSigners {
		s.byLeafCert = map[string]nodeSigner{}
	}
	s.byLeafCert[string(chain[0])] = proved
	return proved, nil
}

func (s *nodeSigner) matches(root *x509.Certificate, chain [][]byte) bool {
	return s.root.Equal(root) && slices.EqualFunc(s.chain, chain, bytes.Equal)
}

func (s *nodeSigner) validAt(at time.Time) bool {
	return !at.Before(s.notBefore) && !at.After(s.notAfter)
}
