package identity

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/manifest"
)

const maxCertDNSNames = 100

// IssueWeb issues a certificate for the DNS names in a request, whose key must be ECDSA P-256. It returns the PEM chain
// without the root. Other name types are rejected. The caller must check that the cluster serves the
// names.
func (a *Authority) IssueWeb(csr *x509.CertificateRequest, now time.Time) (pemChain []byte, err error) {
	if err := a.checkCSR(csr); err != nil {
		return nil, fmt.Errorf("issue web certificate: %w", err)
	}
	tmpl := &x509.Certificate{
		DNSNames:              csr.DNSNames,
		NotBefore:             now.Add(-leafBackdate),
		NotAfter:              now.Add(WebLifetime),
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	if name := csr.DNSNames[0]; len(name) <= 64 { // the limit of RFC 5280 for a common name
		tmpl.Subject = pkix.Name{CommonName: name}
	}
	if err := a.clampNotBefore(tmpl, now); err != nil {
		return nil, fmt.Errorf("issue web certificate for %s: %w", csr.DNSNames[0], err)
	}
	leaf, err := signCertificate(tmpl, a.Cert(), csr.PublicKey, a.key)
	if err != nil {
		return nil, fmt.Errorf("issue web certificate for %s: %w", csr.DNSNames[0], err)
	}
	var out bytes.Buffer
	for _, der := range a.chainFor(leaf) {
		out.Write(encodeCert(der))
	}
	return out.Bytes(), nil
}

// WebRoot returns the web CA certificate for clients to install. If the original expires within ten years, it is
// reissued with the same name and key and a later expiry, so all issued certificates chain to both. All signers produce
// identical bytes.
func (a *Authority) WebRoot(now time.Time) (*x509.Certificate, error) {
	cert := a.Cert()
	if a.kind != caWeb {
		return nil, fmt.Errorf("renew %s: not a web CA", a)
	}
	end := cert.NotAfter
	for made := cert.NotBefore.Add(caBackdate); end.Before(now.AddDate(10, 0, 0)); {
		made = made.Add(RootLifetime)
		end = made
	}
	if end.Equal(cert.NotAfter) {
		return cert, nil
	}
	serial := digest.Sum(strconv.AppendInt(bytes.Clone(cert.Raw), end.Unix(), 10))
	tmpl := *cert
	tmpl.NotAfter, tmpl.SerialNumber = end, new(big.Int).SetBytes(serial[:16])
	der, err := x509.CreateCertificate(nil, &tmpl, &tmpl, a.key.Public(), a.key) // deterministic signature (RFC 6979)
	if err != nil {
		return nil, fmt.Errorf("renew %s: %w", a, err)
	}
	return x509.ParseCertificate(der)
}

func (a *Authority) checkCSR(csr *x509.CertificateRequest) error {
	if a.kind != caWeb {
		return fmt.Errorf("a %s cannot issue web certificates: use the web CA", a.kind)
	}
	if k, ok := csr.PublicKey.(*ecdsa.PublicKey); !ok || k.Curve != elliptic.P256() {
		return fmt.Errorf("certificate request with an %s key: want an ECDSA P-256 key", describeKeyType(csr.PublicKey))
	}
	if err := csr.CheckSignature(); err != nil {
		return fmt.Errorf("certificate request not signed by its key: %w", err)
	}
	switch {
	case len(csr.IPAddresses)+len(csr.EmailAddresses)+len(csr.URIs) > 0:
		return errors.New("the certificate request has IP addresses, mail addresses or URIs: only DNS names are certified")
	case len(csr.DNSNames) == 0:
		return errors.New("the certificate request has no DNS name")
	case len(csr.DNSNames) > maxCertDNSNames:
		return fmt.Errorf("the certificate request has %d DNS names, the limit is %d", len(csr.DNSNames), maxCertDNSNames)
	}
	for _, name := range csr.DNSNames {
		if err := manifest.CheckHost(name); err != nil {
			return err
		}
	}
	return nil
}
