package edgeproxy

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"time"

	"github.com/mholt/acmez/v3"

	"github.com/perigee-edge/perigee/edgeproxy/acme"
)

// wildcardCert returns the certificate from the cluster's own CA for a wildcard route. All its hosts share it, so that
// clients cannot cause work by inventing names. It is kept in memory and not by certmagic, which renews a certificate
// under the name that the client sent.
func (c *certManager) wildcardCert(ctx context.Context, name string) (*tls.Certificate, error) {
	stored, _ := c.wildcardCerts.Load(name)
	old, _ := stored.(*tls.Certificate)
	if old != nil && time.Now().Before(acme.LastThird(old.Leaf)) {
		return old, nil
	}

	issued := c.firstIssuanceByHost.DoChan(name, func() (any, error) { return c.issueWildcardCert(name) })
	if old != nil && time.Now().Before(old.Leaf.NotAfter) {
		return old, nil // the renewal continues in the background
	}

	select {
	case result := <-issued:
		return result.Val.(*tls.Certificate), result.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *certManager) issueWildcardCert(name string) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	csr, err := acmez.NewCSR(key, []string{name})
	if err != nil {
		return nil, err
	}

	issued, err := c.Issue(c.ctx, csr)
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(issued.Certificate, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	if err != nil {
		return nil, err
	}

	c.wildcardCerts.Store(name, &cert)
	return &cert, nil
}

// dropUnusableWildcardCerts forgets the keys of routes that were removed, or whose residency now excludes this node.
func (c *certManager) dropUnusableWildcardCerts() {
	for name := range c.wildcardCerts.Range {
		if c.checkIssuanceAllowed(c.ctx, name.(string)) != nil {
			c.wildcardCerts.Delete(name)
		}
	}
}
