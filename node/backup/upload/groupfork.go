package upload

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
)

const confirmTimeout = 10 * time.Second

// locate finds the stream that this replica may write to, and reads its head.
func (u *groupUploader) locate(ctx context.Context) error {
	forks, errForks := u.d.histories.list(ctx)
	first, err := placeOf(ctx, u.d.site.Group(u.replica.Name()))
	if err := cmp.Or(err, errForks); err != nil {
		u.hadOutage = true
		return err
	}
	u.open = forks.Open(first.stream)
	p, err := u.findPlace(ctx, first)
	switch {
	case err != nil:
	case p.head == nil:
		p, err = u.d.histories.begin(ctx, forks, first, time.Now().Add(-time.Duration(u.state.report().Lag)))
	case p.stream.History() <= u.d.settings.Resolves:
		p = first
	}
	if err != nil {
		return err
	}
	if p.stream != u.stream {
		u.pruner.stop()
		u.pruner, u.fullCopy = u.d.startPruner(ctx, p.stream), fullCopy{}
	}
	if p.head.Number < u.copyAfter { // segments were deleted, and the copy would skip those that take their numbers
		u.fullCopy = fullCopy{}
	}
	u.stream, u.head = p.stream, p.head
	return nil
}

// findPlace returns the zero place if every history has writes that this replica lacks.
func (u *groupUploader) findPlace(ctx context.Context, first place) (place, error) {
	var empty place // a fork whose first copy has not arrived
	for _, f := range u.open {
		p, err := placeOf(ctx, f.Stream)
		if err != nil {
			return p, err
		}
		if p.head.Position.Group == 0 {
			empty = cmp.Or(empty, p)
		} else if has, err := u.has(ctx, p.head.Position); has || err != nil {
			return p, err
		}
	}
	has, err := u.has(ctx, first.head.Position)
	if has || (len(u.open) == 0 && succeeds(u.replica.Status(), u.lowestGroup(), first.head.Position)) {
		return first, err
	}
	return empty, err
}

// has reports whether the group's history includes a position. A new primary may not have applied its predecessor's last entries,
// and a deposed one lacks those of its successor, so a negative answer needs the confirmation of a majority.
func (u *groupUploader) has(ctx context.Context, p replica.Position) (bool, error) {
	_, _, err := u.replica.CommandsAfter(ctx, p, 1)
	if p.Group == 0 || err == nil || errors.Is(err, replica.ErrCompacted) {
		return true, nil
	}
	return u.confirm(ctx, p)
}

// confirm is like has, but always returns an error unless a majority still follows this node.
func (u *groupUploader) confirm(ctx context.Context, p replica.Position) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	_, err := u.replica.Confirm(ctx, p)
	if errors.Is(err, replica.ErrForked) {
		return false, nil
	}
	return err == nil, err
}

// succeeds reports whether a group was made to replace the one at a position. A promoted replica does so only if it had everything
// up to there, because its operator could not know that the backup has more.
func succeeds(s replica.Status, lowestGroup uint64, p replica.Position) bool {
	wasBehind := s.Origin.Group == p.Group && s.Origin.Index < p.Index
	recreated := p.Group < lowestGroup && lowestGroup <= s.Group
	return (recreated || group.GenerationOf(s.Group) > group.GenerationOf(p.Group)) && !wasBehind
}

// lowestGroup returns the lowest Raft group ID that a cell may have, or 0. It rises when the number of a deleted cell is used
// again, which does not start a new generation.
func (u *groupUploader) lowestGroup() uint64 {
	key := group.KeyOf(u.replica)
	h := group.LatestPrimary(u.d.cfg.View(), key.Function)
	if h == nil || key.Cell == 0 {
		return 0
	}
	entry, _ := h.Cells.Find(key.Cell)
	return entry.Group
}

// checkAuthority returns an error if the stream must restart, and no majority follows this node.
func (u *groupUploader) checkAuthority(ctx context.Context) (err error) {
	if u.broken != nil {
		_, err = u.confirm(ctx, u.head.Position)
	}
	return err
}

// endForks ends the resolved forks once the first history has this replica's data.
func (u *groupUploader) endForks(ctx context.Context) error {
	if u.broken != nil || u.stream.History() != backup.FirstHistory {
		return nil
	}
	open := u.open
	u.open = nil // after an error, locate lists them again
	return u.d.histories.end(ctx, open)
}
