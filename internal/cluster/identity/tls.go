package identity

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
)

// PeerServerTLS returns the server configuration for connections from cluster nodes. Clients must offer one of the alpn
// protocols and present a valid node certificate. If allow is not nil, it can reject the connection, for example for a
// revoked node. It runs before the client has proved possession of its key, so it must only check the claims and not
// act on them.
func (n *Node) PeerServerTLS(alpn []string, allow func(perigee.NodeClaims) error) *tls.Config {
	c := n.serverTLS(alpn, func(c *credential) *tls.Certificate { return c.certWithoutRoot })
	c.ClientAuth = tls.RequireAnyClientCert // verified below: identity is a URI, not a host name
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := checkProtocol(cs, alpn); err != nil {
			return err
		}
		return n.checkPeer(cs.PeerCertificates, "", allow)
	}
	return c
}

// PeerClientTLS returns the configuration for dialling a node of this cluster: the node want, or
// any node if want is empty. allow is as in PeerServerTLS.
func (n *Node) PeerClientTLS(alpn string, want perigee.NodeID, allow func(perigee.NodeClaims) error) *tls.Config {
	c := clientTLS(alpn, func(cs tls.ConnectionState) error { return n.checkPeer(cs.PeerCertificates, want, allow) })
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return n.currentCredential.Load().certWithoutRoot, nil
	}
	return c
}

func (n *Node) checkPeer(certs []*x509.Certificate, want perigee.NodeID, allow func(perigee.NodeClaims) error) error {
	claims, err := verifyNode(n.root, n.cluster, certs, time.Now())
	if err != nil {
		return err
	}
	if want != "" && claims.ID != want {
		return fmt.Errorf("dial node %s: a different node, %s, is listening at its address", want, claims.ID)
	}
	if allow == nil {
		return nil
	}
	if err := allow(claims); err != nil {
		return fmt.Errorf("refuse node %s: %w", claims.ID, err)
	}
	return nil
}

// PeerClaims returns the remote node's claims from a connection verified by one of this package's configurations. It
// returns false if the handshake is incomplete or the peer is not a node.
func PeerClaims(cs tls.ConnectionState) (perigee.NodeClaims, bool) {
	if !cs.HandshakeComplete || len(cs.PeerCertificates) == 0 {
		return perigee.NodeClaims{}, false
	}
	_, claims, err := claimsOf(cs.PeerCertificates[0])
	return claims, err == nil
}

// serverTLS returns the base server configuration. pick selects the chain to present.
func (n *Node) serverTLS(alpn []string, pick func(*credential) *tls.Certificate) *tls.Config {
	c := baseTLS(alpn)
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return pick(n.currentCredential.Load()), nil
	}
	return c
}

// clientTLS returns the base client configuration. It disables Go's standard verification, which expects a host name
// and system roots. Instead, check verifies every connection.
func clientTLS(alpn string, check func(tls.ConnectionState) error) *tls.Config {
	c := baseTLS([]string{alpn})
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := checkProtocol(cs, []string{alpn}); err != nil {
			return err
		}
		return check(cs)
	}
	return c
}

// baseTLS allows TLS 1.3 only. There are no session tickets: a resumed session could outlive the
// certificate or the trust it was made with.
func baseTLS(alpn []string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		MaxVersion:             tls.VersionTLS13,
		NextProtos:             slices.Clone(alpn),
		SessionTicketsDisabled: true,
	}
}

// checkProtocol requires a full TLS 1.3 handshake and an expected ALPN protocol. crypto/tls alone accepts a peer that
// offers no protocol.
func checkProtocol(cs tls.ConnectionState, alpn []string) error {
	switch {
	case cs.Version != tls.VersionTLS13:
		return fmt.Errorf("TLS version %s, want TLS 1.3", tls.VersionName(cs.Version))
	case cs.DidResume:
		return errors.New("TLS session resumption is not allowed")
	case !slices.Contains(alpn, cs.NegotiatedProtocol):
		return fmt.Errorf("application protocol %.40q, want %q", cs.NegotiatedProtocol, alpn)
	}
	return nil
}
