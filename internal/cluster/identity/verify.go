package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// nodeExtKeyUsage is the extended key usage of node certificates and their intermediates.
var nodeExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}

const (
	maxChainLength = 3       // leaf, intermediate and optional root
	maxCertBytes   = 4 << 10 // maximum certificate size in bytes
)

// VerifyNode verifies a node's certificate chain and returns its claims and leaf. It checks all signatures up to root,
// the key usages and the cluster ID. The caller must check revocation.
//
// The leaf must not have expired at the given time. A leaf that is not valid yet is accepted, so that a signer whose
// clock was ahead does not lock nodes out. Passing the zero time therefore skips the expiry check, as renewal requires.
func VerifyNode(root *x509.Certificate, cluster perigee.ClusterID, chain [][]byte, at time.Time) (perigee.NodeClaims, *x509.Certificate, error) {
	certs, err := parseChain(chain)
	if err != nil {
		return perigee.NodeClaims{}, nil, fmt.Errorf("verify node certificate: %w", err)
	}
	claims, err := verifyNode(root, cluster, certs, at)
	if err != nil {
		return perigee.NodeClaims{}, nil, err
	}
	return claims, certs[0], nil
}

func verifyNode(root *x509.Certificate, cluster perigee.ClusterID, chain []*x509.Certificate, at time.Time) (perigee.NodeClaims, error) {
	claims, err := checkNodeChain(root, cluster, chain, at)
	if err != nil {
		return perigee.NodeClaims{}, fmt.Errorf("verify node certificate: %w", err)
	}
	return claims, nil
}

func checkNodeChain(root *x509.Certificate, cluster perigee.ClusterID, chain []*x509.Certificate, at time.Time) (perigee.NodeClaims, error) {
	var none perigee.NodeClaims
	if err := checkRootFields(root, cluster); err != nil {
		return none, err
	}
	if len(chain) == 0 || len(chain) >= maxChainLength {
		return none, fmt.Errorf("chain of %d certificates: want the leaf and at most one intermediate, without the root", len(chain))
	}
	for _, cert := range chain {
		if err := checkCertSize(cert.Raw); err != nil {
			return none, err
		}
	}
	leaf := chain[0]
	got, claims, err := claimsOf(leaf)
	if err != nil {
		return none, err
	}
	if got != cluster {
		return none, fmt.Errorf("node %s belongs to cluster %s, but this cluster is %s", claims.ID, got, cluster)
	}
	if err := checkLeaf(leaf); err != nil {
		return none, fmt.Errorf("node %s: %w", claims.ID, err)
	}
	for _, ca := range chain[1:] {
		if err := checkMeshCA(ca); err != nil {
			return none, fmt.Errorf("node %s: %w", claims.ID, err)
		}
	}
	if at.Before(leaf.NotBefore) {
		at = leaf.NotBefore
	}
	if err := checkSignatures(root, chain, at); err != nil {
		return none, fmt.Errorf("node %s: %w", claims.ID, err)
	}
	return claims, nil
}

// checkLeaf checks the key type and key usages of a node certificate.
func checkLeaf(leaf *x509.Certificate) error {
	if _, ok := leaf.PublicKey.(ed25519.PublicKey); !ok {
		return fmt.Errorf("the node's certificate has an %s key: want an Ed25519 key", describeKeyType(leaf.PublicKey))
	}
	switch {
	case leaf.Version != 3 || leaf.IsCA || leaf.KeyUsage != x509.KeyUsageDigitalSignature:
		return errors.New("the node's certificate must be a leaf whose only key usage is digital signature")
	case len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) != len(nodeExtKeyUsage) || !hasNodeKeyUsage(leaf):
		return errors.New("the node's certificate must allow exactly TLS client and server authentication")
	}
	return nil
}

func hasNodeKeyUsage(cert *x509.Certificate) bool {
	for _, u := range nodeExtKeyUsage {
		if !slices.Contains(cert.ExtKeyUsage, u) {
			return false
		}
	}
	return true
}

// checkSignatures verifies the chain exactly as presented, with no missing or extra certificates.
func checkSignatures(root *x509.Certificate, chain []*x509.Certificate, at time.Time) error {
	roots, between := x509.NewCertPool(), x509.NewCertPool()
	roots.AddCert(WithoutExpiry(root))
	for _, ca := range chain[1:] {
		between.AddCert(WithoutExpiry(ca))
	}
	built, err := chain[0].Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: between,
		CurrentTime:   at,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	if err != nil {
		return explainVerifyError(err, at)
	}
	want := append(slices.Clone(chain), root)
	for _, b := range built {
		if slices.EqualFunc(b, want, (*x509.Certificate).Equal) {
			return checkCAUsage(chain[1:])
		}
	}
	return errors.New("the node's certificate chain contains unrelated certificates")
}

// noExpiry is the "no well-defined expiration date" of RFC 5280, section 4.1.2.5.
var noExpiry = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// WithoutExpiry returns a copy of a CA certificate that crypto/x509 treats as never expiring. No node has the root key to
// replace an expired CA, so expiry would stop the whole cluster. Membership is limited by short-lived leaf certificates
// and revocation records instead.
func WithoutExpiry(ca *x509.Certificate) *x509.Certificate {
	c := *ca
	c.NotAfter = noExpiry
	return &c
}

// checkCAUsage checks that the CAs permit both client and server authentication. x509.Verify accepts any one of the
// requested usages.
func checkCAUsage(cas []*x509.Certificate) error {
	for _, ca := range cas {
		if len(ca.ExtKeyUsage)+len(ca.UnknownExtKeyUsage) > 0 && !hasNodeKeyUsage(ca) {
			return fmt.Errorf("%.80q may not sign certificates of nodes", ca.Subject.CommonName)
		}
	}
	return nil
}

// ErrUnknownCA is returned for a node certificate that does not chain to this cluster's root.
var ErrUnknownCA = errors.New("its certificate is not signed by this cluster's CA")

// ErrCertExpired is returned for a node certificate that has expired according to this machine's clock.
var ErrCertExpired = errors.New("its certificate has expired")

// explainVerifyError converts an x509 verification error into one with a cause and remedy.
func explainVerifyError(err error, at time.Time) error {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	expired := errors.As(err, &invalid) && invalid.Reason == x509.Expired
	switch {
	case expired:
		return fmt.Errorf("%w: %.80q is valid from %s to %s, but the current time is %s: check the clocks of both machines; a node whose certificate ran out renews it when it starts",
			ErrCertExpired, invalid.Cert.Subject.CommonName, formatTime(invalid.Cert.NotBefore), formatTime(invalid.Cert.NotAfter), formatTime(at))
	case errors.As(err, &unknown):
		return ErrUnknownCA
	}
	return err
}

func parseChain(chain [][]byte) ([]*x509.Certificate, error) {
	if len(chain) == 0 || len(chain) > maxChainLength {
		return nil, fmt.Errorf("invalid chain of %d certificates: want 1 to %d", len(chain), maxChainLength)
	}
	certs := make([]*x509.Certificate, len(chain))
	for i, der := range chain {
		cert, err := parseCert(der)
		if err != nil {
			return nil, err
		}
		certs[i] = cert
	}
	return certs, nil
}

func parseCert(der []byte) (*x509.Certificate, error) {
	if err := checkCertSize(der); err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	return cert, nil
}

func checkCertSize(der []byte) error {
	if len(der) > maxCertBytes {
		return fmt.Errorf("certificate is too large: %d bytes, the limit is %d", len(der), maxCertBytes)
	}
	return nil
}
