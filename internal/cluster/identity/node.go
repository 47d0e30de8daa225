package identity

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

// Node is this machine's identity: its key, its certificate chain and the root it trusts. It is
// safe for concurrent use; the chain can be replaced on renewal, and new connections then use the
// new one. Printing or logging one does not show the key.
type Node struct {
	cluster           perigee.ClusterID
	root              *x509.Certificate
	key               ed25519.PrivateKey
	currentCredential atomic.Pointer[credential]
}

// credential is an immutable node certificate with its chain.
type credential struct {
	claims          perigee.NodeClaims
	leaf            *x509.Certificate
	chain           [][]byte
	certWithoutRoot *tls.Certificate // chain without the root, for peers that already trust it
	certWithRoot    *tls.Certificate // chain with the root, for joining nodes and admin clients
}

// NewNode checks that the root belongs to the cluster, the chain leads to the root, and the key matches the leaf. It
// accepts an expired leaf, so that a node can start and renew after a long downtime; see Expires.
func NewNode(cluster perigee.ClusterID, root *x509.Certificate, key ed25519.PrivateKey, chain [][]byte) (*Node, error) {
	if err := checkRoot(root, cluster); err != nil {
		return nil, fmt.Errorf("set up node identity: %w", err)
	}
	if len(key) != ed25519.PrivateKeySize {
		return nil, fmt.Errorf("set up node identity: key of %d bytes: want an Ed25519 key of %d", len(key), ed25519.PrivateKeySize)
	}
	n := &Node{cluster: cluster, root: root, key: slices.Clone(key)}
	c, err := n.newCredential(chain)
	if err != nil {
		return nil, fmt.Errorf("set up node identity: %w", err)
	}
	n.currentCredential.Store(c)
	return n, nil
}

func (n *Node) newCredential(chain [][]byte) (*credential, error) {
	claims, leaf, err := VerifyNode(n.root, n.cluster, chain, time.Time{})
	if err != nil {
		return nil, err
	}
	if !n.key.Public().(ed25519.PublicKey).Equal(leaf.PublicKey) {
		return nil, fmt.Errorf("the certificate of node %s does not match this machine's private key", claims.ID)
	}
	own := make([][]byte, len(chain))
	for i, der := range chain {
		own[i] = slices.Clone(der)
	}
	return &credential{
		claims:          claims,
		leaf:            leaf,
		chain:           own,
		certWithoutRoot: &tls.Certificate{Certificate: own, PrivateKey: n.key, Leaf: leaf},
		certWithRoot:    &tls.Certificate{Certificate: append(slices.Clone(own), n.root.Raw), PrivateKey: n.key, Leaf: leaf},
	}, nil
}

// SetChain installs a renewed certificate. The key and node name must be unchanged; the region, zone, labels and roles
// may differ.
func (n *Node) SetChain(chain [][]byte) error {
	c, err := n.newCredential(chain)
	if err != nil {
		return fmt.Errorf("replace node certificate: %w", err)
	}
	if old := n.Claims().ID; c.claims.ID != old {
		return fmt.Errorf("replace node certificate: the certificate is for node %s, but this node is %s", c.claims.ID, old)
	}
	n.currentCredential.Store(c)
	return nil
}

// Cluster returns the cluster that the node belongs to.
func (n *Node) Cluster() perigee.ClusterID { return n.cluster }

// Root returns the root certificate of the cluster's mesh.
func (n *Node) Root() *x509.Certificate { return n.root }

// Key returns the node's private key. It must not be changed.
func (n *Node) Key() ed25519.PrivateKey { return n.key }

// Chain returns the certificate chain, leaf first, without the root. It must not be changed.
func (n *Node) Chain() [][]byte { return n.currentCredential.Load().chain }

// Claims returns the claims in the node's certificate. The caller must not modify the labels or roles.
func (n *Node) Claims() perigee.NodeClaims { return n.currentCredential.Load().claims }

// Expires returns the certificate's expiry time, which may be in the past.
func (n *Node) Expires() time.Time { return n.currentCredential.Load().leaf.NotAfter }

// NotBefore returns the certificate's NotBefore time: its backdated issue time according to the signer's clock.
func (n *Node) NotBefore() time.Time { return n.currentCredential.Load().leaf.NotBefore }

// String names the node. It does not show the key.
func (n *Node) String() string { return fmt.Sprintf("node %s of cluster %s", n.Claims().ID, n.cluster) }

// Format writes String for every verb, so that no verb shows the key.
func (n *Node) Format(f fmt.State, _ rune) { fmt.Fprint(f, n.String()) }

// LogValue returns String.
func (n *Node) LogValue() slog.Value { return slog.StringValue(n.String()) }
