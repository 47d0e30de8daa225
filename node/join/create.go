package join

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"os"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// FoundConfig describes the first node of a new cluster.
type FoundConfig struct {
	Dir    Dir
	ID     perigee.NodeID // "" = <region>-1
	Region perigee.Region
	Zone   string
	Labels map[string]string
	Domain string // functions are served at <name>.<Domain>; "" = "perigee.internal"
	// OperatorName is the name of the new operator key; "" = "operator". A restore ignores it.
	OperatorName string
	// NewRegion is added to the built-in regions, so that Region can name it; nil = none. A restore ignores it.
	NewRegion *perigee.RegionInfo
}

// Founded describes a new cluster, including the keys that the operator must store.
type Founded struct {
	Cluster  perigee.ClusterID
	Epoch    uint32 // starts at 1 and is incremented by each restore
	Node     perigee.NodeID
	Genesis  []byte
	Operator ed25519.PrivateKey
	Root     []byte // root CA certificate and key in PEM; only needed to issue a new intermediate CA
}

// DefaultDomain is the default cluster domain. It never exists in public DNS.
const DefaultDomain = "perigee.internal"

// Create creates a cluster and writes the data directory of its first node. It does not start the node.
func Create(cfg FoundConfig, now time.Time) (*Founded, error) {
	cfg.Domain = cmp.Or(cfg.Domain, DefaultDomain)
	if err := perigee.CheckHost(cfg.Domain); err != nil {
		return nil, fmt.Errorf("cluster domain: %w", err)
	}
	cfg.OperatorName = cmp.Or(cfg.OperatorName, "operator")
	if err := record.CheckKeyName(cfg.OperatorName); err != nil {
		return nil, err
	}
	operator, err := identity.NewKey()
	if err != nil {
		return nil, fmt.Errorf("create cluster: %w", err)
	}
	c := clusterBootstrap{id: identity.NewClusterID(), epoch: 1, operatorKey: operator, operatorName: cfg.OperatorName}
	if cfg.NewRegion != nil {
		return cfg.createCluster(&c, perigee.BuiltinRegions().With(*cfg.NewRegion), now, cfg.storeNewRegion)
	}
	return cfg.createCluster(&c, perigee.BuiltinRegions(), now, func(*clusterBootstrap) error { return nil })
}

// storeNewRegion gives the first node the record that `perigee region add` would submit.
func (cfg FoundConfig) storeNewRegion(c *clusterBootstrap) error {
	genesis, err := record.Decode(c.firstNode.GenesisRecord)
	if err != nil {
		return err
	}
	_, region, err := record.Sign(c.operatorKey, c.id, c.epoch, genesis.HLC+1, nil, &record.Region{Info: *cfg.NewRegion})
	if err != nil {
		return err
	}
	return gossip.StoreRecords(c.firstNode.GenesisRecord, [][]byte{region}, vfs.OS{}, cfg.Dir.Path("state"), c.firstNode.Identity.Key(), bundle.CheckStoredManifest)
}

// createCluster creates the cluster or new epoch described by c and writes the first node's data directory. fill adds initial
// data before the directory is marked as complete.
func (cfg FoundConfig) createCluster(c *clusterBootstrap, regions *perigee.Regions, now time.Time, fill func(*clusterBootstrap) error) (*Founded, error) {
	cfg.ID = cmp.Or(cfg.ID, perigee.NodeID(cfg.Region)+"-1")
	if err := perigee.CheckLabel(string(cfg.ID)); err != nil {
		return nil, fmt.Errorf("node id: %w", err)
	}
	if err := checkRegionInCatalogue(cfg.Region, regions); err != nil {
		return nil, err
	}

	if err := c.generateKeysAndGenesis(cfg, now); err != nil {
		return nil, fmt.Errorf("create cluster: %w", err)
	}
	rootPEM, err := c.rootCA.Marshal()
	if err != nil {
		return nil, fmt.Errorf("create cluster: %w", err)
	}

	if err := os.MkdirAll(string(cfg.Dir), 0o700); err != nil {
		return nil, err
	}
	unlock, err := cfg.Dir.Lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	if cfg.Dir.Member() {
		return nil, cfg.Dir.alreadyMemberError()
	}

	if err := fill(c); err != nil {
		return nil, err
	}

	// Fill writes the genesis record last, which marks the directory as complete.
	if err := cfg.Dir.Fill(c.firstNode); err != nil {
		return nil, err
	}

	return &Founded{
		Cluster:  c.id,
		Epoch:    c.epoch,
		Node:     cfg.ID,
		Genesis:  c.firstNode.GenesisRecord,
		Operator: c.operatorKey,
		Root:     rootPEM,
	}, nil
}

// clusterBootstrap holds a new cluster or epoch before it is written to disk.
type clusterBootstrap struct {
	id               perigee.ClusterID
	epoch            uint32
	previousGenesis  []byte     // genesis record of the previous epoch, if any
	previousEpochEnd record.HLC // last timestamp of the previous epoch
	operatorKey      ed25519.PrivateKey
	operatorName     string // "" keeps the name that the key had before a restore
	drill            bool
	rootCA           *identity.Authority
	firstNode        *Membership // identity of the first node
}

// generateKeysAndGenesis generates the CAs, the first node's keys and the genesis record.
func (c *clusterBootstrap) generateKeysAndGenesis(cfg FoundConfig, now time.Time) (err error) {
	if c.rootCA, err = identity.NewRoot(c.id, now); err != nil {
		return err
	}
	c.firstNode = &Membership{GossipKey: make([]byte, gossipKeyBytes)}
	rand.Read(c.firstNode.GossipKey)

	// The web CA is for hosts without a public name. The intermediate CA lets signers issue node certificates without
	// the root's key.
	if c.firstNode.Web, err = identity.NewWebRoot(c.id, now); err != nil {
		return err
	}
	if c.firstNode.Signer, err = c.rootCA.NewIntermediate(now); err != nil {
		return err
	}

	key, err := identity.NewKey()
	if err != nil {
		return err
	}
	claims := perigee.NodeClaims{
		ID:     cfg.ID,
		Region: cfg.Region,
		Zone:   cfg.Zone,
		Labels: cfg.Labels,
		Roles:  []perigee.Role{perigee.RoleSigner, perigee.RoleIssuer},
	}
	chain, err := c.firstNode.Signer.IssueNode(c.id, claims, key.Public().(ed25519.PublicKey), now)
	if err != nil {
		return err
	}
	if c.firstNode.Identity, err = identity.NewNode(c.id, c.rootCA.Cert(), key, chain); err != nil {
		return err
	}

	// After a restore, Next dates the record after everything in the backup, even if this clock is behind.
	_, c.firstNode.GenesisRecord, err = record.Sign(c.operatorKey, c.id, c.epoch, c.previousEpochEnd.Next(now), nil, &record.Genesis{
		OperatorName:    c.operatorName,
		Drill:           c.drill,
		Cluster:         c.id,
		Domain:          cfg.Domain,
		Operator:        c.operatorKey.Public().(ed25519.PublicKey),
		Root:            c.rootCA.Cert().Raw,
		WebRoot:         c.firstNode.Web.Cert().Raw,
		PreviousGenesis: c.previousGenesis,
		Until:           c.previousEpochEnd,
	})
	return err
}

func checkRegionInCatalogue(r perigee.Region, regions *perigee.Regions) error {
	if err := perigee.CheckLabel(string(r)); err != nil {
		return fmt.Errorf("region: %w", err)
	}
	if _, ok := regions.Lookup(r); !ok {
		return fmt.Errorf("region %q is not in the catalogue: use one that `perigee region ls` lists, or add it with `perigee region add %s --at LAT,LON --country CODE`", r, r)
	}
	return nil
}
