package node

import (
	"context"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/node/monitor"
)

// initRestore sets up the loading of a backup into a restored cluster.
func (n *Node) initRestore() {
	n.restores = &monitor.Restores{Claims: n.Claims, Plans: n.plans, HasBundle: n.bundleStore.HasRevision}
	n.backupLoader = &restore.Loader{
		Dir:    n.cfg.Dir,
		Logger: n.log,
		Needs:  func() []admin.RestoreNeed { return n.restores.Pending(n.View()) },
		Dial: func(_ context.Context, id perigee.NodeID) (*admin.Client, func(), error) {
			if id == n.ID() {
				return n.Client(), func() {}, nil
			}
			return admin.NewClient(n.meshLink.Bulk(id), string(id)), func() {}, nil
		},
	}
}

func (n *Node) runRestore(ctx context.Context) error {
	n.backupLoader.Run(ctx)
	<-ctx.Done()
	return nil
}
