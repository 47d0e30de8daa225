// Package survive tests durability. Acknowledged writes must survive power failures, kills, upgrades and full
// disks, and corrupt data must neither be served nor crash the node. The tests run a few hundred trials, and
// `make bench-cluster` runs the full set.
package survive

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// World is a single-node cluster with its operator key.
type World struct {
	began    time.Time
	cluster  perigee.ClusterID
	operator ed25519.PrivateKey
	genesis  []byte
	self     *identity.Node
	logger   *slog.Logger
}

// NewWorld creates a World whose node writes warnings to log.
func NewWorld(log io.Writer) (*World, error) {
	now := time.Now()
	w := &World{began: now, cluster: identity.NewClusterID(), logger: slog.New(slog.NewTextHandler(log, nil))}
	var err error
	if w.operator, err = identity.NewKey(); err != nil {
		return nil, err
	}
	root, err := identity.NewRoot(w.cluster, now)
	if err != nil {
		return nil, err
	}
	web, err := identity.NewWebRoot(w.cluster, now)
	if err != nil {
		return nil, err
	}
	signer, err := root.NewIntermediate(now)
	if err != nil {
		return nil, err
	}
	key, err := identity.NewKey()
	if err != nil {
		return nil, err
	}
	claims := perigee.NodeClaims{ID: "fra-1", Region: "fra", Roles: []perigee.Role{perigee.RoleSigner}}
	chain, err := signer.IssueNode(w.cluster, claims, key.Public().(ed25519.PublicKey), now)
	if err != nil {
		return nil, err
	}
	if w.self, err = identity.NewNode(w.cluster, root.Cert(), key, chain); err != nil {
		return nil, err
	}
	_, w.genesis, err = record.Sign(w.operator, w.cluster, 1, record.HLCAt(now), nil, &record.Genesis{
		Cluster:  w.cluster,
		Domain:   "perigee.internal",
		Operator: w.operator.Public().(ed25519.PublicKey),
		Root:     root.Cert().Raw,
		WebRoot:  web.Cert().Raw,
	})
	return w, err
}

const (
	stateDir  = "/node/state"
	bundleDir = "/node/bundles"
)

// open opens the node's metadata and bundle store on disk.
func (w *World) open(disk vfs.FS) (*gossip.Gossip, *bundle.Store, error) {
	g, err := gossip.New(gossip.Config{
		Identity:      w.self,
		Genesis:       w.genesis,
		Dir:           stateDir,
		FS:            disk,
		Mesh:          noPeers{},
		Logger:        w.logger,
		Peer:          func(*http.Request) (perigee.NodeClaims, bool) { return perigee.NodeClaims{}, false },
		CheckManifest: func(m *perigee.Manifest) error { return bundle.CheckManifest(m, nil) },
		Advertise:     netip.MustParseAddrPort("127.0.0.1:7443"),
		GossipKey:     make([]byte, 32),
	})
	if err != nil {
		return nil, nil, err
	}
	s, err := bundle.OpenStore(disk, bundleDir)
	return g, s, err
}

// noPeers is a mesh without peers.
type noPeers struct{}

var errNoPeers = errors.New("there are no peers")

func (noPeers) Call(context.Context, perigee.NodeID, string, []byte) ([]byte, error) {
	return nil, errNoPeers
}
func (noPeers) CallAddr(context.Context, netip.AddrPort, string, []byte) ([]byte, error) {
	return nil, errNoPeers
}
func (noPeers) WritePacket([]byte, netip.AddrPort) error                     { return errNoPeers }
func (noPeers) DialStream(context.Context, netip.AddrPort) (net.Conn, error) { return nil, errNoPeers }
func (noPeers) ReadPacket(context.Context, []byte) (int, netip.AddrPort, error) {
	return 0, netip.AddrPort{}, errNoPeers
}
func (noPeers) AcceptStream(context.Context) (net.Conn, error) { return nil, errNoPeers }
