package upload

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
)

// forkIntervals times Config.Interval is the time between two looks at forks that await a choice, which other nodes may end.
const forkIntervals = 60

// histories tracks the forks and the rival epochs at a destination. It is safe for concurrent use.
type histories struct {
	d *destination

	mu     sync.Mutex // guards the fields below
	forks  backup.Forks
	listed time.Time // when the request for forks began
	groups []string  // the groups of the first history, while a fork awaits a choice
	rivals []backup.Epoch
}

func (h *histories) run(ctx context.Context) {
	var last time.Time
	for ; ctx.Err() == nil; backoff.Sleep(ctx, forkIntervals*h.d.cfg.Interval) {
		if time.Since(last) > sweepIntervals*h.d.cfg.Interval {
			h.d.retry(ctx, new(progress), h.endUnused)
			h.d.retry(ctx, new(progress), h.findRivals)
			last = time.Now()
		} else if h.isForked() {
			h.d.retry(ctx, new(progress), h.endUnused)
		}
	}
}

func (h *histories) findRivals(ctx context.Context) error {
	rivals, err := h.d.site.Rivals(ctx)
	if err != nil {
		return fmt.Errorf("look for other epochs: %w", err)
	}
	for _, e := range rivals {
		h.d.log.Warn("another epoch of this cluster has backed up writes that this one lacks", "epoch", e.Number, "fingerprint", e.Fingerprint, "until", e.End)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rivals = rivals
	return nil
}

// list reads the forks, and remembers them for report.
func (h *histories) list(ctx context.Context) (backup.Forks, error) {
	began := time.Now()
	forks, err := h.d.site.Forks(ctx)
	var groups []string
	if err == nil && slices.ContainsFunc(forks, h.awaitsChoice) {
		groups, err = h.d.site.Groups(ctx)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil && !began.Before(h.listed) {
		h.forks, h.groups, h.listed = forks, groups, began
	}
	return forks, err
}

// begin returns a new, empty stream for a writer that has had other data than the first history since a time.
func (h *histories) begin(ctx context.Context, forks backup.Forks, first place, since time.Time) (place, error) {
	d := h.d
	f := backup.Fork{
		Node:     d.cfg.Self,
		Began:    since.UTC().Truncate(time.Millisecond),
		OtherEnd: first.head.Time,
		Stream:   forks.Next(first.stream, d.settings.Resolves),
	}
	if err := f.Begin(ctx, d.sealer); err != nil {
		return place{}, err
	}
	name, _ := f.Group()
	d.log.Warn("the backup has writes that this node lacks; continuing in a separate history", "stream", name, "until", f.OtherEnd, "history", f.Stream.History())
	_, err := h.list(ctx)
	return place{f.Stream, new(backup.Segment)}, err
}

func (h *histories) awaitsChoice(f backup.Fork) bool {
	return f.Ended.IsZero() && f.Stream.History() > h.d.settings.Resolves
}

// isForked reports whether the last list had a fork that awaits a choice.
func (h *histories) isForked() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.forks, h.awaitsChoice)
}

// end ends those of some open forks that an operator has resolved.
func (h *histories) end(ctx context.Context, open backup.Forks) error {
	for _, f := range open {
		if h.awaitsChoice(f) {
			continue
		}
		if err := f.End(ctx); err != nil {
			return err
		}
	}
	return nil
}

// endUnused ends the resolved forks that no longer have a writer to do it.
func (h *histories) endUnused(ctx context.Context) error {
	forks, err := h.list(ctx)
	if err != nil {
		return err
	}
	v := h.d.cfg.View()
	return h.end(ctx, slices.DeleteFunc(slices.Clone(forks), func(f backup.Fork) bool {
		used := !v.Desired.Revoked[f.Node]
		if name, isGroup := f.Group(); isGroup {
			_, allowed := allows(v, name, h.d.settings)
			used = allowed && isInUse(v, group.KeyNamed(name))
		}
		return used || !f.Ended.IsZero()
	}))
}

// report returns everything that awaits a choice.
func (h *histories) report() (list []admin.BackupFork) {
	deployed := h.d.cfg.View().Desired.Functions
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, f := range h.forks {
		out := admin.BackupFork{History: f.Stream.History(), Node: f.Node, Began: f.Began, OtherEnd: f.OtherEnd}
		if name, isGroup := f.Group(); isGroup {
			out.Function = name
		} else { // a function that is newer than the old disk has no writer that could fork
			out.Missing = slices.DeleteFunc(slices.Clone(h.groups), func(name string) bool { return deployed[name] != nil || group.KeyNamed(name).Cell != 0 })
		}
		if h.awaitsChoice(f) {
			list = append(list, out)
		}
	}
	for _, e := range h.rivals {
		list = append(list, admin.BackupFork{Epoch: e.Number, Fingerprint: e.Fingerprint, Began: e.Began, OtherEnd: e.End})
	}
	return list
}

// place is a stream with its newest segment.
type place struct {
	stream backup.Stream
	head   *backup.Segment
}

func placeOf(ctx context.Context, st backup.Stream) (place, error) {
	head, err := st.Head(ctx)
	return place{st, head}, err
}
