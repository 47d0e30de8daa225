package upload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// fullCopy is the progress of a group's next full copy. Segments continue while it is uploaded, if they can.
type fullCopy struct {
	uploading chan copyResult // nil unless an upload is running
	uploaded  *copyResult     // a copy that no segment names yet
	copyAfter uint64          // the last segment when the upload began
	failures  int             // the copies in a row that failed
	notBefore time.Time
}

type copyResult struct {
	backup.Copy
	position replica.Position
	err      error
}

// nextCopy returns when to start a full copy.
func (u *groupUploader) nextCopy() (at time.Time, needed bool) {
	if u.uploading != nil || u.uploaded != nil {
		return at, false
	}
	at, needed = u.head.CopyDue(u.d.sealer.Edition, u.d.settings.Retention)
	urgent := u.broken != nil || u.audit.isDamaged(u.head)
	if urgent || at.Before(u.notBefore) {
		at = u.notBefore
	}
	return at, needed || urgent
}

func (u *groupUploader) startCopy(ctx context.Context) {
	if u.broken != nil {
		_, applied := u.replica.Progress()
		u.hold.Move(applied)
	}
	to, done := place{u.stream, u.head}, make(chan copyResult, 1)
	u.uploading, u.copyAfter = done, u.head.Number
	u.d.work.Go(func() { done <- u.uploadCopy(ctx, to) })
}

// uploadCopy streams a snapshot. Its read transaction makes the write-ahead log grow, so it gives up after a long outage.
func (u *groupUploader) uploadCopy(ctx context.Context, to place) (r copyResult) {
	if err := u.d.copies.Acquire(ctx, 1); err != nil {
		return copyResult{err: err}
	}
	defer u.d.copies.Release(1)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	u.d.work.Go(func() { cancel(u.d.awaitShortage(ctx)) })
	patience := &backup.Patience{Limit: backup.DefaultPatience, Notify: u.copying.setError}
	r.err = u.replica.ViewAt(func(tx *store.Tx, p replica.Position) (err error) {
		if err := u.d.checkRules(u.replica.Name()); err != nil {
			return err
		}
		r.Copy, err = to.stream.WriteCopy(patience.Writing(ctx), u.d.sealer, to.head, tx.WriteSnapshot)
		r.Index, r.position = p.Index, p
		return err
	})
	return r
}

// awaitShortage returns an error once the disk is short of space and has lost half of its room since the call.
func (d *destination) awaitShortage(ctx context.Context) error {
	for limit := min(minRoom, d.cfg.Room()/2); backoff.Sleep(ctx, d.cfg.Interval); {
		if d.cfg.Room() < limit {
			return fmt.Errorf("the disk of %s is filling up: free some space", d.cfg.Self)
		}
	}
	return nil
}

func (u *groupUploader) finishCopy(r copyResult) {
	u.uploading = nil
	if r.err == nil {
		u.uploaded, u.failures = &r, 0
		u.copying.setError(nil)
		return
	}
	u.failures++
	u.hadOutage = true
	u.notBefore = time.Now().Add(backoff.After(u.failures, u.d.cfg.Interval, 300*u.d.cfg.Interval))
	u.copying.setError(fmt.Errorf("full copy of %s: %w", u.replica.Name(), r.err))
	u.spareDisk()
}

// adoptCopy makes an uploaded copy the basis of the stream.
func (u *groupUploader) adoptCopy(ctx context.Context) (err error) {
	select {
	case r := <-u.uploading:
		u.finishCopy(r)
	default:
	}
	c, forked := u.uploaded, errors.Is(u.broken, replica.ErrForked)
	if c == nil {
		return nil
	}
	reached := !forked && u.head.Position.Index >= c.Index
	next := backup.Segment{Copy: c.Copy, Position: c.position}
	switch {
	case c.From <= u.head.Copy.Adopted || c.From > u.head.Number+1:
		// The stream has gained a copy meanwhile, perhaps this one, or it was deleted.
		u.uploaded = nil
		u.pruner.schedule()
		return nil
	case reached && u.head.HasCopy():
		next.Copy.Continues, next.Position = true, u.head.Position
	case u.broken == nil: // the segments catch up first, so that there is no gap
		return nil
	default:
		if err := u.checkAuthority(ctx); err != nil {
			return err
		}
		// A history that was replaced during an outage has probably lost its end.
		next.Gap = (!forked || u.hadOutage) && !reached && u.head.Number > 0
	}
	if u.head, err = u.stream.Adopt(ctx, u.d.sealer, u.head, next); err != nil {
		return err
	}
	if next.Gap {
		u.d.log.Warn("continuous backup has resumed after a gap", "function", u.replica.Name())
	}
	if !next.Copy.Continues {
		u.state.savedUntil(c.Time)
	}
	u.uploaded = nil
	u.pruner.schedule()
	return u.appendSegment(ctx)
}
