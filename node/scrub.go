package node

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	firstScrubDelay     = 10 * time.Minute // delay between startup and the first scrub
	scrubInterval       = 24 * time.Hour   // interval between scrubs
	scrubBytesPerSecond = 8 << 20          // bundle bytes read per second
)

// scrubLoop periodically verifies the files on disk. Corrupt cluster metadata is rewritten from memory. A corrupt
// bundle is removed from the store, and the replicator downloads it again in its next round.
func (n *Node) scrubLoop(ctx context.Context) error {
	for wait := firstScrubDelay; ; wait = scrubInterval {
		if !backoff.Sleep(ctx, wait) {
			return nil
		}
		n.scrub(ctx)
	}
}

func (n *Node) scrub(ctx context.Context) {
	began := time.Now()
	damaged, err := n.gossip.Scrub()
	if err != nil {
		n.log.Warn("failed to scrub cluster metadata", "err", err)
	}
	if damaged {
		n.corruptFiles.Add(1)
		n.log.Warn("cluster metadata was corrupt on disk and has been rewritten")
	}
	rotten, err := n.bundleStore.Scrub(ctx, scrubBytesPerSecond)
	if err != nil && ctx.Err() == nil {
		n.log.Warn("failed to scrub bundles", "err", err)
	}
	for _, d := range rotten {
		n.corruptFiles.Add(1)
		n.log.Warn("bundle was corrupt on disk and will be downloaded again if needed", "digest", d)
	}
	n.log.Info("finished verifying the files on disk", "rotten", len(rotten), "dur", time.Since(began))
}
