package node

import (
	"context"
	"os"
)

// measureDisk measures the speed of the disk that holds the state, until ctx is canceled.
func (n *Node) measureDisk(ctx context.Context) error {
	if n.cfg.Disposable || n.cfg.Simulated { // the nodes of `perigee dev` share a disk with their author's builds
		return nil
	}

	dir := n.cfg.Dir.Path("buckets") // it may be a mount point
	if _, err := os.Stat(dir); err != nil {
		dir = string(n.cfg.Dir)
	}
	n.diskSpeed.Run(ctx, dir)
	return nil
}
