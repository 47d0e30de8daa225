package nats

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// Scrubbing runs for a thousandth of the time, within these bounds on the interval between scrubs.
const (
	scrubIdleToWorkRatio = 1000
	minScrubInterval     = time.Minute
	maxScrubInterval     = 24 * time.Hour
)

// maxTombstonesPerScrub limits the tombstones that one scrub of a bucket collects, because they are held in memory.
const maxTombstonesPerScrub = 1_000_000

// scrubLoop periodically scrubs all buckets until ctx is canceled.
func (e *Engine) scrubLoop(ctx context.Context) {
	for wait := minScrubInterval; backoff.Sleep(ctx, wait); {
		began := time.Now()
		for _, b := range e.Buckets() {
			b.scrub(ctx, began)
		}
		wait = min(max(scrubIdleToWorkRatio*time.Since(began), minScrubInterval), maxScrubInterval)
	}
}

// scrub reads a bucket's files to detect corruption before the server encounters it, and deletes expired tombstones.
func (b *Bucket) scrub(ctx context.Context, now time.Time) {
	old, err := b.verifyBlocks(ctx, now)
	if errors.Is(err, errCorrupt) {
		b.health.markFaulty(err.Error())
		return
	}
	if err == nil && len(old) > 0 {
		err = b.deleteTombstones(ctx, old)
	}
	if err != nil && ctx.Err() == nil && b.engine.bucketByID(b.id) != nil {
		b.engine.cfg.Logger.Warn("failed to scrub bucket", "bucket", b.id, "err", err)
	}
}

// tombstone is the entry of a removed key.
type tombstone struct {
	sequence          uint64
	shadowsOlderValue bool // a block still contains an earlier value of the key
}

// verifyBlocks verifies all blocks and returns, by subject, the tombstones that no standby needs any more.
func (b *Bucket) verifyBlocks(ctx context.Context, now time.Time) (map[string]*tombstone, error) {
	numbers, err := b.blockNumbers()
	if err != nil {
		return nil, err
	}
	limits, old := b.Info().Limits, map[string]*tombstone{}
	var buf bytes.Buffer
	for _, number := range numbers {
		blk, err := b.readBlock(number, &buf)
		if at := blk.firstCorruptOffset; blk.corruptBytes > 0 && backoff.Sleep(ctx, time.Second) { // the server may be in the middle of a write
			if blk, err = b.readBlock(number, &buf); blk.corruptBytes > 0 && blk.firstCorruptOffset == at {
				err = fmt.Errorf("%s, byte %d: %w", b.blockPath(number), at, errCorrupt)
			}
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		for _, r := range slices.Backward(blk.records) {
			if limits.Forget > 0 || r.sequence()&sequenceDeletedBits != 0 || len(r.message) == 0 {
				continue
			}
			removal := r.message[0]&^flagSkipChangeFeed == formatTombstone
			if t := old[string(r.subject)]; t != nil {
				t.shadowsOlderValue = t.shadowsOlderValue || !removal
			} else if removal && now.Sub(r.time()) > limits.Remembers() && len(old) < maxTombstonesPerScrub {
				old[string(r.subject)] = &tombstone{sequence: r.sequence()}
			}
		}
	}
	return old, nil
}

// deleteTombstones deletes the history of deleted keys, and the tombstones that hide no earlier value. The server does
// not record on disk that a value was replaced, so without its tombstone a value that is still in a block would
// reappear after a crash. Few tombstones are kept for this reason, because the server compacts blocks that are half
// empty.
func (b *Bucket) deleteTombstones(ctx context.Context, old map[string]*tombstone) error {
	if err := b.dir.syncIfChanged(); err != nil { // make the deletion of blocks durable first
		return err
	}
	for subject, t := range old {
		var err error
		if !t.shadowsOlderValue {
			err = b.engine.call("STREAM.MSG.DELETE."+b.id, server.JSApiMsgDeleteRequest{Seq: t.sequence, NoErase: true}, new(server.JSApiMsgDeleteResponse))
		} else if b.Info().Limits.History > 0 {
			err = b.purge(subject, t.sequence)
		}
		if _, gone := errors.AsType[*server.ApiError](err); (err != nil && !gone) || ctx.Err() != nil {
			return err
		}
	}
	return nil
}
