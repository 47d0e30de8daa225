package edgeproxy

import (
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/caddyserver/certmagic"
)

// maxCertChainBytes is the maximum size of an issued certificate chain, in bytes.
const maxCertChainBytes = 64 << 10

// IssuerKey identifies the cluster's web CA in storage paths, so that certificates from another CA are not reused.
func (c *certManager) IssuerKey() string {
	if c.cfg.WebRoot == nil {
		return "cluster"
	}
	return fmt.Sprintf("cluster-%x", c.cfg.WebRoot.SubjectKeyId)
}

// Issue asks the cluster to sign a certificate request. It marks failures as permanent, because certmagic would
// otherwise retry for days, and the next handshake retries anyway.
func (c *certManager) Issue(ctx context.Context, csr *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, certIssueTimeout)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)() // cancel background renewals when Run returns
	chain, err := c.cfg.SignWeb(ctx, csr.Raw)
	if err == nil {
		err = c.checkChain(chain, csr)
	}
	if err != nil {
		c.cfg.Metrics.certRequests.WithLabelValues("failed").Inc()
		return nil, certmagic.ErrNoRetry{Err: fmt.Errorf("issue certificate for %q: %w", csr.DNSNames, err)}
	}
	c.cfg.Metrics.certRequests.WithLabelValues("issued").Inc()
	c.log.Info("certificate issued", "host", csr.DNSNames[0], "dur", time.Since(began))
	return &certmagic.IssuedCertificate{Certificate: chain}, nil
}

// checkChain verifies that a chain matches the request and the cluster's root before it is stored.
func (c *certManager) checkChain(chain []byte, csr *x509.CertificateRequest) error {
	if len(chain) > maxCertChainBytes {
		return fmt.Errorf("the certificate chain has %d bytes, the limit is %d", len(chain), maxCertChainBytes)
	}
	var all []*x509.Certificate
	for rest := chain; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return err
		}
		all = append(all, cert)
	}
	if len(all) == 0 {
		return errors.New("the cluster CA returned no certificate")
	}
	leaf := all[0]
	key, ok := csr.PublicKey.(*ecdsa.PublicKey)
	if !ok || !key.Equal(leaf.PublicKey) || !slices.Equal(leaf.DNSNames, csr.DNSNames) {
		return errors.New("the cluster CA returned a certificate for another key or other names")
	}
	if c.cfg.WebRoot == nil {
		return nil
	}
	opts := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	opts.Roots.AddCert(c.cfg.WebRoot)
	for _, cert := range all[1:] {
		opts.Intermediates.AddCert(cert)
	}
	_, err := leaf.Verify(opts)
	return err
}
