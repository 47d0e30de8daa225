package backuptest

import (
	"crypto/ed25519"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// Cluster has the keys of one epoch of a cluster.
type Cluster struct {
	Operator ed25519.PrivateKey
	Genesis  []byte

	t     testing.TB
	id    perigee.ClusterID
	epoch uint32
	root  *identity.Authority
}

// NewCluster returns the first epoch of a new cluster.
func NewCluster(t testing.TB) *Cluster {
	c := &Cluster{t: t, id: identity.NewClusterID()}
	return c.Restored(c.NewKey())
}

// Restored returns the next epoch.
func (c *Cluster) Restored(operator ed25519.PrivateKey) *Cluster {
	root, err := identity.NewRoot(c.id, time.Now())
	c.must(err)
	next := &Cluster{Operator: operator, t: c.t, id: c.id, epoch: c.epoch + 1, root: root}
	g := &record.Genesis{
		Cluster:  c.id,
		Domain:   "perigee.internal",
		Operator: operator.Public().(ed25519.PublicKey),
		Root:     root.Cert().Raw,
	}
	if c.Genesis != nil {
		g.PreviousGenesis, g.Until = c.Genesis, record.HLCAt(time.Now())
		time.Sleep(time.Millisecond) // the epochs must not overlap
	}
	next.Genesis = next.Sign(g)
	return next
}

// Sign returns a record by the operator.
func (c *Cluster) Sign(p record.Payload) []byte {
	_, raw, err := record.Sign(c.Operator, c.id, c.epoch, record.HLCAt(time.Now()), nil, p)
	c.must(err)
	return raw
}

// Node returns the identity of a new node.
func (c *Cluster) Node(id perigee.NodeID) *identity.Node {
	signer, err := c.root.NewIntermediate(time.Now())
	c.must(err)
	key := c.NewKey()
	chain, err := signer.IssueNode(c.id, perigee.NodeClaims{ID: id, Region: "fra"}, key.Public().(ed25519.PublicKey), time.Now())
	c.must(err)
	n, err := identity.NewNode(c.id, c.root.Cert(), key, chain)
	c.must(err)
	return n
}

// NewKey returns a key that the cluster does not know.
func (c *Cluster) NewKey() ed25519.PrivateKey {
	key, err := identity.NewKey()
	c.must(err)
	return key
}

func (c *Cluster) must(err error) {
	if err != nil {
		c.t.Fatal(err)
	}
}
