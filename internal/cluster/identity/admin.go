package identity

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// AdminServerTLS returns the server configuration for admin clients. A client presents a self-signed certificate that
// only conveys its key, which AdminClientKey returns. The caller must authorize that key. The server's chain includes the
// root, for clients that know only its digest.
func (n *Node) AdminServerTLS(alpn string) *tls.Config {
	c := n.serverTLS([]string{alpn}, func(c *credential) *tls.Certificate { return c.certWithRoot })
	c.ClientAuth = tls.RequireAnyClientCert // the key is the identity, see AdminClientKey
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := checkProtocol(cs, []string{alpn}); err != nil {
			return err
		}
		_, err := parseUserCertificate(cs.PeerCertificates)
		return err
	}
	return c
}

// AdminClientTLS returns the configuration for an admin client that connects to a known cluster.
func AdminClientTLS(alpn string, key ed25519.PrivateKey, root *x509.Certificate, cluster perigee.ClusterID) (*tls.Config, error) {
	if err := checkRoot(root, cluster); err != nil {
		return nil, fmt.Errorf("set up admin connection: %w", err)
	}
	cert, err := userCertificate(key)
	if err != nil {
		return nil, fmt.Errorf("set up admin connection: %w", err)
	}
	c := clientTLS(alpn, func(cs tls.ConnectionState) error {
		chain := cs.PeerCertificates
		if last := len(chain) - 1; last > 0 {
			switch _, kind, _ := parseCAName(chain[last]); {
			case chain[last].Equal(root):
				chain = chain[:last]
			case kind == caMesh:
				return fmt.Errorf("verify node certificate: %w", ErrUnknownCA)
			}
		}
		_, err := verifyNode(root, cluster, chain, time.Now())
		return err
	})
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	return c, nil
}

// AdminClientKey returns the user key from a connection accepted with AdminServerTLS. It returns false if the handshake is
// incomplete or the peer is not an admin client.
func AdminClientKey(cs tls.ConnectionState) (ed25519.PublicKey, bool) {
	if !cs.HandshakeComplete {
		return nil, false
	}
	key, err := parseUserCertificate(cs.PeerCertificates)
	return key, err == nil
}

// userCertificate wraps a user key in a self-signed certificate. It never expires, because it grants nothing by itself;
// access is withdrawn by revoking the key.
func userCertificate(key ed25519.PrivateKey) (*tls.Certificate, error) {
	if len(key) != ed25519.PrivateKeySize {
		return nil, fmt.Errorf("invalid key of %d bytes: want an Ed25519 key of %d", len(key), ed25519.PrivateKeySize)
	}
	pub := key.Public().(ed25519.PublicKey)
	tmpl := &x509.Certificate{
		Subject:     pkix.Name{CommonName: string(record.KeyIDOf(pub))},
		NotBefore:   time.Unix(0, 0),
		NotAfter:    noExpiry,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	cert, err := signCertificate(tmpl, tmpl, pub, key)
	if err != nil {
		return nil, fmt.Errorf("make certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key, Leaf: cert}, nil
}

// parseUserCertificate returns the key from an admin client's certificate. It rejects subject alternative names so that
// a user cannot impersonate a node, since PeerClaims trusts the identity URI of any accepted certificate.
func parseUserCertificate(certs []*x509.Certificate) (ed25519.PublicKey, error) {
	if len(certs) != 1 {
		return nil, fmt.Errorf("received %d client certificates: an admin client must present exactly one", len(certs))
	}
	cert := certs[0]
	key, ok := cert.PublicKey.(ed25519.PublicKey)
	switch {
	case !ok:
		return nil, fmt.Errorf("client certificate with an %s key: want an Ed25519 key", describeKeyType(cert.PublicKey))
	case len(cert.URIs)+len(cert.DNSNames)+len(cert.EmailAddresses)+len(cert.IPAddresses) > 0:
		return nil, errors.New("client certificate has subject alternative names: this port is for admin clients, not for nodes")
	}
	if err := checkCertSize(cert.Raw); err != nil {
		return nil, err
	}
	if err := cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature); err != nil {
		return nil, fmt.Errorf("client certificate not signed by its own key: %w", err)
	}
	return key, nil
}
