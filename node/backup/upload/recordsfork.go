package upload

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/backup"
)

// A node cannot decrypt its stream, so each segment names the time of the newest change by a user. A disk that ends before that
// change is older than the stream. Records that nodes write do not count, because a node writes some at every start.

// startingPoint describes the disk from which this process started.
type startingPoint struct {
	time    time.Time
	changed record.HLC // the newest change on it
	// histories has, by service, the number of the history that this process has been found to continue.
	histories sync.Map
}

func changedAtStart(c Config) record.HLC {
	if len(c.Backups()) == 0 { // this disk cannot have written a stream
		return 0
	}
	return lastChange(c.Records())
}

func lastChange(records [][]byte) (last record.HLC) {
	for _, raw := range records {
		last = max(last, changeTime(raw))
	}
	return last
}

// changeTime returns 0 unless a user wrote the record.
func changeTime(raw []byte) record.HLC {
	rec, err := record.DecodeTrusted(raw)
	if err != nil {
		return 0
	}
	switch rec.Kind {
	case record.KindPointer, record.KindSecret, record.KindToken, record.KindRevoke, record.KindRegion, record.KindBackup:
		return rec.HLC
	}
	return 0
}

// hasReached reports whether this node has the last change of a stream. That record may have been replaced, so a later one
// counts too, if it predates the start from the old disk and must therefore have come from a peer.
func (u *recordUploader) hasReached(head *backup.Segment, started time.Time) bool {
	return head.Changed == 0 || slices.ContainsFunc(u.d.cfg.Records(), func(raw []byte) bool {
		at := changeTime(raw)
		return at == head.Changed || (at > head.Changed && at.Time().Before(started))
	})
}

// locate finds the stream that this node may write to, and reads its head.
func (u *recordUploader) locate(ctx context.Context) error {
	p, err := u.findPlace(ctx)
	if err != nil {
		return err
	}
	if p.stream != u.stream {
		u.pruner.stop()
		u.pruner, u.head, u.left = u.d.startPruner(u.d.ctx, p.stream), nil, u.stream
	}
	if u.head == nil || p.head.ID != u.head.ID {
		u.saved.Store(nil)
	}
	u.stream, u.head, u.headReadAt = p.stream, p.head, time.Now().Round(0)
	u.d.start.histories.Store(u.d.settings.Service, p.stream.History())
	return nil
}

func (u *recordUploader) findPlace(ctx context.Context) (place, error) {
	d := u.d
	forks, errForks := d.histories.list(ctx)
	first, err := placeOf(ctx, d.site.Node(d.cfg.Self))
	if err := cmp.Or(err, errForks); err != nil {
		return first, err
	}
	u.open = forks.Open(first.stream)
	own, _ := d.start.histories.Load(d.settings.Service)
	latest := first
	if len(u.open) > 0 {
		if own == backup.FirstHistory || !d.histories.awaitsChoice(u.open[0]) || u.hasReached(first.head, u.open[len(u.open)-1].Began) {
			return first, nil
		}
		if latest, err = placeOf(ctx, u.open[0].Stream); err != nil {
			return latest, err
		}
	}
	if own == latest.stream.History() || latest.head.Changed <= d.start.changed || u.hasReached(latest.head, d.start.time) {
		return latest, nil
	}
	return d.histories.begin(ctx, forks, first, d.start.time)
}

// endForks is called when the stream has all of this node's records. A fork that the node has left because its peers supplied
// the missing records needs no choice, since the first history now has both sides.
func (u *recordUploader) endForks(ctx context.Context) error {
	open := u.open
	if len(open) == 0 || u.stream.History() != backup.FirstHistory {
		return nil
	}
	u.open = nil // after an error, locate lists them again
	if open[0].Stream == u.left {
		if err := open[0].Delete(ctx); err != nil {
			return err
		}
	}
	_, err := u.d.histories.list(ctx)
	return cmp.Or(err, u.d.histories.end(ctx, open))
}
