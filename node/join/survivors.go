package join

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// survivorTimeout delays every restore of a cluster that is really lost.
const survivorTimeout = 3 * time.Second

// FormerMember is a node that a backup knows.
type FormerMember struct {
	ID      perigee.NodeID
	Addr    netip.AddrPort
	Running bool // a node of the same cluster, in any epoch, responds at Addr
}

// Members returns the nodes whose addresses the backup has. It contacts none of them.
func (b *Backup) Members() (members []FormerMember) {
	for _, id := range slices.Sorted(maps.Keys(b.addresses)) {
		members = append(members, FormerMember{ID: id, Addr: b.addresses[id]})
	}
	return members
}

// AskMembers finds out which nodes of the cluster are still running. Backups from before release 0.6 know no addresses.
func (b *Backup) AskMembers(ctx context.Context) []FormerMember {
	ctx, cancel := context.WithTimeout(ctx, survivorTimeout)
	defer cancel()
	members := b.Members()
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			epochs, certified, err := fetchEpochs(ctx, m.Addr.String())
			members[i].Running = err == nil && certified && epochs[0].Genesis.Cluster == b.Cluster
		})
	}
	asking.Wait()
	return members
}
