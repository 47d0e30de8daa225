package gossip

import (
	"fmt"

	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

// Scrub checks the state files for corruption and rewrites them from memory if necessary. It reports whether it found
// damage. Submissions block while it runs.
func (g *Gossip) Scrub() (damaged bool, err error) {
	g.diskWriter.commitMu.Lock()
	defer g.diskWriter.commitMu.Unlock()
	if g.diskWriter.stateDirHandedOver {
		return false, nil
	}
	if damaged, err = g.log.isCorrupt(); err != nil {
		return damaged, fmt.Errorf("check the cluster metadata files for corruption: %w", err)
	}
	if damaged {
		g.log.needsRewrite = true
	}
	if err := g.log.repair(); err != nil {
		return damaged, fmt.Errorf("check the cluster metadata files for corruption: %w", err)
	}
	return damaged, nil
}

// isCorrupt reports whether the files differ from the data that was written.
func (l *recordLog) isCorrupt() (bool, error) {
	snap, err := readSkippingBadBlocks(l.fs, l.snapshotPath())
	if err != nil && !vfs.NotExist(err) {
		return false, err
	}
	b, err := readSkippingBadBlocks(l.fs, l.path())
	if err != nil && !vfs.NotExist(err) {
		return false, err
	}

	_, _, d := scanLog(b)
	if !l.hasValidMAC(snap) {
		return true, nil
	}
	return !l.needsRewrite && (d.found() || int64(len(b)) != l.size), nil
}
