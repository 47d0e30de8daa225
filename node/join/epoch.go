package join

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// fetchLaterEpoch asks the node at addr for the cluster's current epoch, which changes with each restore from a backup.
// The epoch must follow the one with the known genesis record and must have been started by a trusted operator. The
// node's certificate must belong to that epoch.
func fetchLaterEpoch(ctx context.Context, addr string, known perigee.Digest, trusted func(ed25519.PublicKey) bool) (e record.Epoch, err error) {
	epochs, certified, err := fetchEpochs(ctx, addr)
	if err != nil {
		return e, err
	}
	now := epochs[len(epochs)-1]
	before := slices.IndexFunc(epochs, func(e record.Epoch) bool { return e.ID == known })
	switch {
	case before < 0 || before == len(epochs)-1:
		return e, fmt.Errorf("the node belongs to cluster %s, and was not restored from a backup of the cluster that this machine knows", now.Genesis.Cluster)
	case now.Genesis.Drill:
		return e, errors.New("the node belongs to a recovery drill, which does not replace the cluster")
	case !trusted(now.Genesis.Operator):
		return e, fmt.Errorf("the node's cluster was restored by key %s, which is not a known operator key", record.KeyIDOf(now.Genesis.Operator))
	case !certified:
		return e, errors.New("the node's certificate was not issued by the restored cluster that the node claims to belong to")
	}
	return now, nil
}

// fetchEpochs returns the epochs of the node at addr, and whether its certificate belongs to the last one.
func fetchEpochs(ctx context.Context, addr string) (epochs []record.Epoch, certified bool, err error) {
	c, err := peerlink.Dial(ctx, addr, identity.JoinClientTLS(peerlink.ALPNJoin, nil))
	if err != nil {
		return nil, false, err
	}
	s := &joinSession{client: c, addr: addr}
	defer s.close()
	b, err := s.get(ctx, "/genesis")
	if err != nil {
		return nil, false, err
	}
	if epochs, err = record.OpenGenesis(b); err != nil {
		return nil, false, err
	}
	shown, ok := identity.PeerRoot(c.TLS())
	return epochs, ok && slices.Equal(shown.Raw, epochs[len(epochs)-1].Genesis.Root), nil
}

// epochFetchTimeout is the connection timeout for each node.
const epochFetchTimeout = 4 * time.Second

// Follow returns the current genesis record of a cluster that was restored from a backup. The restore must have been
// made by the operator named in the given, older genesis record.
func Follow(ctx context.Context, addrs []string, genesis []byte) ([]byte, error) {
	return FollowTrusting(ctx, addrs, genesis, nil)
}

// FollowTrusting is like Follow, but also accepts a restore that was made with the caller's own key.
func FollowTrusting(ctx context.Context, addrs []string, genesis []byte, own ed25519.PublicKey) ([]byte, error) {
	epochs, err := record.OpenGenesis(genesis)
	if err != nil {
		return nil, err
	}
	known := epochs[len(epochs)-1]
	errs := []error{fmt.Errorf("no node of cluster %s is reachable in epoch %d or in a later epoch started by the "+
		"same operator: if another operator restored the cluster, log in again", known.Genesis.Cluster, known.Number)}
	for _, addr := range addrs {
		actx, cancel := context.WithTimeout(ctx, epochFetchTimeout)
		e, err := fetchLaterEpoch(actx, addr, known.ID, func(key ed25519.PublicKey) bool { return key.Equal(known.Genesis.Operator) || key.Equal(own) })
		cancel()
		if err == nil {
			return e.Raw, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return nil, errors.Join(errs...)
}
