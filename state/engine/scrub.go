package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// Scrubs take a thousandth of the time, within these bounds for the pause between two.
const (
	scrubShare = 1000
	scrubSoon  = time.Minute
	scrubLate  = 24 * time.Hour
)

// maxForget is how many removed keys one scrub of a bucket forgets: they are in memory meanwhile.
const maxForget = 1_000_000

// scrubOften scrubs all buckets from time to time, until ctx ends.
func (e *Engine) scrubOften(ctx context.Context) {
	for wait := scrubSoon; sleep(ctx, wait); {
		began := time.Now()
		for _, b := range e.Buckets() {
			b.scrub(ctx, began)
		}
		wait = min(max(scrubShare*time.Since(began), scrubSoon), scrubLate)
	}
}

// scrub reads the files of a bucket, to find damage before the server does, and forgets keys that were removed long ago.
func (b *Bucket) scrub(ctx context.Context, now time.Time) {
	old, err := b.survey(ctx, now)
	if errors.Is(err, errDamaged) {
		b.health.fail(err.Error())
		return
	}
	if err == nil && len(old) > 0 {
		err = b.forget(ctx, old)
	}
	if err != nil && ctx.Err() == nil && b.engine.find(b.id) != nil {
		b.engine.cfg.Logger.Warn("scrub state", "bucket", b.id, "err", err)
	}
}

// tombstone is the entry of a removed key.
type tombstone struct {
	place uint64
	hides bool // some block still has an earlier value
}

// survey checks all blocks, and returns by subject the tombstones that no copy needs any more.
func (b *Bucket) survey(ctx context.Context, now time.Time) (map[string]*tombstone, error) {
	numbers, err := b.blocks()
	if err != nil {
		return nil, err
	}
	limits, old := b.Info().Limits, map[string]*tombstone{}
	var buf bytes.Buffer
	for _, number := range numbers {
		blk, err := b.readBlock(number, &buf)
		if at := blk.damage; blk.lost > 0 && sleep(ctx, time.Second) { // the server may be amid a write
			if blk, err = b.readBlock(number, &buf); blk.lost > 0 && blk.damage == at {
				err = fmt.Errorf("%s, byte %d: %w", b.blockPath(number), at, errDamaged)
			}
		}
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		for _, r := range slices.Backward(blk.records) {
			if limits.Forget > 0 || r.place()&deleted != 0 || len(r.message) == 0 {
				continue
			}
			removal := r.message[0]&^flagQuiet == formatRemoved
			if t := old[string(r.subject)]; t != nil {
				t.hides = t.hides || !removal
			} else if removal && now.Sub(r.time()) > limits.Remembers() && len(old) < maxForget {
				old[string(r.subject)] = &tombstone{place: r.place()}
			}
		}
	}
	return old, nil
}

// forget deletes the history of removed keys, and the tombstones that hide nothing. The server does not note on the disk
// that a value was replaced: without its tombstone, one that is still in a block would be back after a crash. It
// rewrites blocks that are half empty, so few tombstones stay for that.
func (b *Bucket) forget(ctx context.Context, old map[string]*tombstone) error {
	if err := b.folder.synced(); err != nil { // blocks that are gone stay so
		return err
	}
	for subject, t := range old {
		var err error
		if !t.hides {
			err = b.engine.call("STREAM.MSG.DELETE."+b.id, server.JSApiMsgDeleteRequest{Seq: t.place, NoErase: true}, new(server.JSApiMsgDeleteResponse))
		} else if b.Info().Limits.History > 0 {
			err = b.purge(subject, t.place)
		}
		if _, gone := errors.AsType[*server.ApiError](err); err != nil && !gone || ctx.Err() != nil {
			return err
		}
	}
	return nil
}
