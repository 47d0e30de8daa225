package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// headLifetime is how long a writer relies on its last look at a stream. It is far below the shortest retention, so a
	// writer that was paused cannot take a deleted segment's number.
	headLifetime = 5 * time.Minute
	// minRoom is the free space below which no log is kept for a destination that fails.
	minRoom = 1 << 30
)

// groupUploader continues the stream of a group while this node leads it.
//
// Segments hold only committed entries, so a deposed primary can add nothing that its successor lacks. Replacing the history
// in a stream takes more: see locate.
type groupUploader struct {
	d       *destination
	replica *replica.Group
	hold    *replica.LogHold
	ctx     context.Context
	cancel  context.CancelFunc
	audit   *auditor
	hurry   chan struct{} // ends the wait for the destination's interval
	saved   atomic.Uint64 // the last index that the stream has
	state   progress
	copying progress // has the error of the last full copy

	// Only run uses the remaining fields.
	stream     backup.Stream
	pruner     *pruner
	head       *backup.Segment // nil if it must be read again
	headReadAt time.Time
	broken     error        // why the log cannot continue head; nil if it can
	backlog    bool         // the log has another full segment
	hadOutage  bool         // the service has failed since the log last continued head
	open       backup.Forks // the open forks of the group
	fullCopy
}

func (d *destination) startGroup(g *replica.Group) *groupUploader {
	u := &groupUploader{d: d, replica: g, hold: g.HoldLog(), audit: d.newAuditor(), hurry: make(chan struct{}, 1)}
	u.ctx, u.cancel = context.WithCancel(d.ctx)
	u.state.changed(time.Now())
	d.work.Go(func() { u.run(u.ctx) })
	d.work.Go(func() { u.audit.run(u.ctx) })
	return u
}

func (u *groupUploader) run(ctx context.Context) {
	defer u.hold.Release()
	for !u.d.isReady() {
		if u.d.connection.report().Error != "" {
			u.hadOutage = true
			u.spareDisk()
		}
		if !backoff.Sleep(ctx, u.d.cfg.Interval/4) {
			return
		}
	}
	for {
		began := time.Now()
		if !u.d.retry(ctx, &u.state, u.attempt) {
			return
		}
		if u.broken == nil { // otherwise the stream may be intact, but lacks changes of unknown age
			u.audit.observe(place{u.stream, u.head})
		}
		if !u.backlog {
			u.await(ctx)
			u.pause(ctx, began)
		}
	}
}

// pause collects changes for the destination's interval. Full copies and repairs wait only for the shortest one.
func (u *groupUploader) pause(ctx context.Context, began time.Time) {
	backoff.Sleep(ctx, u.d.cfg.Interval-time.Since(began))
	if u.head == nil || u.broken != nil || u.uploaded != nil {
		return
	}
	select {
	case <-time.After(u.d.settings.Interval - time.Since(began)):
	case <-u.hurry:
	case result := <-u.uploading:
		u.finishCopy(result)
	case <-u.audit.repair:
		u.head = nil
	case <-ctx.Done():
	}
}

// spareDisk is called while uploads fail. It prefers a gap in the backup to a full disk.
func (u *groupUploader) spareDisk() {
	if u.d.cfg.Room() < minRoom {
		u.hold.Release()
	} else {
		u.hold.Tighten()
	}
}

// await returns when there is work. An idle group uploads nothing.
func (u *groupUploader) await(ctx context.Context) {
	var advanced <-chan struct{}
	if u.broken == nil {
		advanced = u.replica.Advanced()
		if u.isBehind() {
			u.state.changed(time.Now())
			return
		}
	}
	var due <-chan time.Time
	if at, needed := u.nextCopy(); needed {
		due = time.After(time.Until(at))
	}
	select {
	case <-advanced:
		u.state.changed(time.Now())
	case result := <-u.uploading:
		u.finishCopy(result)
	case <-u.audit.repair:
		u.head = nil
	case <-due:
	case <-ctx.Done():
	}
}

func (u *groupUploader) isBehind() bool {
	_, applied := u.replica.Progress()
	return applied != u.saved.Load()
}

func (u *groupUploader) attempt(ctx context.Context) error {
	// If the service hangs, all slots are taken for a long time.
	slow := time.AfterFunc(10*u.d.cfg.Interval, u.spareDisk)
	defer slow.Stop()
	if err := u.d.segments.Acquire(ctx, 1); err != nil {
		return err
	}
	defer u.d.segments.Release(1)
	err := u.step(ctx)
	if errors.Is(err, backup.ErrConflict) { // the previous primary's last segment, or one whose response was lost
		u.head = nil
		err = u.step(ctx)
	}
	if err != nil {
		u.head = nil
		u.spareDisk()
		if u.isBehind() {
			u.state.changed(time.Now())
		}
		return fmt.Errorf("state of %s: %w", u.replica.Name(), err)
	}
	return nil
}

func (u *groupUploader) step(ctx context.Context) error {
	select {
	case <-u.audit.repair: // a busy group never waits in await
		u.head = nil
	default:
	}
	if u.head == nil || time.Since(u.headReadAt) > headLifetime {
		if err := u.locate(ctx); err != nil {
			return err
		}
		u.headReadAt = time.Now().Round(0) // the monotonic clock stops while a machine is suspended
	}
	if err := u.appendSegment(ctx); err != nil {
		return err
	}
	if err := u.adoptCopy(ctx); err != nil {
		return err
	}
	if err := u.endForks(ctx); err != nil {
		return err
	}
	u.state.setComplete(u.head.Copy.Edition == u.d.sealer.Edition)
	if at, needed := u.nextCopy(); !needed || time.Now().Before(at) {
		return nil
	}
	if err := u.checkAuthority(ctx); err != nil {
		return err
	}
	u.startCopy(ctx)
	return nil
}

// appendSegment uploads the next entries of the log, or sets broken.
func (u *groupUploader) appendSegment(ctx context.Context) error {
	now := time.Now()
	_, applied := u.replica.Progress()
	commands, to, err := u.replica.CommandsAfter(ctx, u.head.Position, backup.PartBytes)
	if !u.head.HasCopy() && (err == nil || u.head.Position.Group == 0) {
		err = backup.ErrNoCopy
	}
	u.broken, u.backlog = nil, false
	if errors.Is(err, replica.ErrForked) || errors.Is(err, replica.ErrCompacted) || errors.Is(err, backup.ErrNoCopy) {
		u.broken = err
		u.state.changed(now)
		return nil
	}
	if err := cmp.Or(err, u.d.checkRules(u.replica.Name())); err != nil {
		return err
	}
	if to.Index > u.head.Position.Index || u.head.Contested { // even without commands, because the log is about to lose these entries
		next := backup.Segment{Position: to}
		if len(commands) > 0 {
			last, err := store.DecodeCommand(commands[len(commands)-1].Data)
			if err != nil {
				return err
			}
			// An earlier primary's clock may have been far ahead. That of this node has passed the service's check.
			next.Time = time.UnixMilli(min(last.ProposedAt().UnixMilli(), time.Now().UnixMilli()))
		}
		if u.head, err = u.stream.Append(ctx, u.d.sealer, u.head, next, backup.EncodeCommands(commands)); err != nil {
			return err
		}
	}
	u.hadOutage = false
	u.hold.Move(to.Index)
	u.saved.Store(to.Index)
	switch u.backlog = to.Index < applied; {
	case u.backlog:
		u.state.savedUntil(u.head.Time)
		if time.Since(u.head.Time) > 10*u.d.cfg.Interval && u.d.cfg.Room() < minRoom { // the service is too slow
			u.hold.Release()
		}
	case u.isBehind():
		u.state.savedUntil(now)
	default:
		u.state.savedUntil(time.Time{})
	}
	return nil
}

func (u *groupUploader) report() admin.BackupProgress {
	r := u.state.report()
	if u.isBehind() { // run may not have noticed yet
		r.Lag = max(r.Lag, perigee.Duration(time.Millisecond))
	}
	r.Error = cmp.Or(r.Error, u.copying.report().Error, u.d.connection.report().Error)
	return r
}
