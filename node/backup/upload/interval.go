package upload

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// Changes of state wait for the interval of their destination. This file has the occasions on which they must not.

// flushTimeout is how long a node or a destination that stops waits for its last uploads.
const flushTimeout = 3 * time.Second

// hurry uploads the changes that are waiting for the interval.
func (d *destination) hurry() {
	for _, u := range d.groupUploaders() {
		if u.isBehind() {
			signal(u.hurry)
		}
	}
}

// hurryChanged is hurry for the functions whose revision or cells have changed. Records wait for no interval, so a restore would
// otherwise give new code a database from before its migration, or find a cell that does not match the list in cell 0.
func (d *destination) hurryChanged(before, now *perigee.View) {
	for name, u := range d.groupUploaders() {
		if u.isBehind() && hasChanged(before, now, group.KeyNamed(name).Function) {
			signal(u.hurry)
		}
	}
}

func hasChanged(before, now *perigee.View, function string) bool {
	if a, b := before.Desired.Functions[function], now.Desired.Functions[function]; a == nil || b == nil || a.Live.ID != b.Live.ID {
		return true
	}
	a, b := group.LatestPrimary(before, function), group.LatestPrimary(now, function)
	return a == nil || b == nil || !slices.Equal(a.Cells.All(), b.Cells.All())
}

// Flush waits briefly for the uploads of state that are about to succeed.
func (s *Service) Flush(ctx context.Context) { flush(ctx, s.running()...) }

func flush(ctx context.Context, destinations ...*destination) {
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	for _, d := range destinations {
		for _, u := range d.groupUploaders() {
			for ctx.Err() == nil && u.ctx.Err() == nil {
				if p := u.report(); p.Lag == 0 || p.Error != "" {
					break
				}
				for _, each := range destinations {
					each.hurry()
				}
				backoff.Sleep(ctx, d.cfg.Interval/50)
			}
		}
	}
}

// StatusClient is the part of the admin API that SaveRecent needs.
type StatusClient interface {
	BackupStatus(context.Context) (admin.BackupStatus, error)
	CheckedBackupStatus(ctx context.Context, waited time.Duration) (admin.BackupStatus, error)
}

// SaveRecent has a cluster upload the changes of a function that are waiting for a long interval. A command calls it before it
// removes or replaces the state, whose log is then no longer read. It does nothing for a client that gets no status.
func SaveRecent(ctx context.Context, c StatusClient, function string) error {
	began := time.Now()
	s, _ := c.BackupStatus(ctx)
	for waited := time.Duration(0); ; {
		service, p := findUnsaved(s, function, waited)
		if service == "" {
			return nil
		}
		if p.Error != "" || !backoff.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("the backup in %s lacks the last writes of %s: see `perigee backup status`", service, function)
		}
		asked := time.Since(began)
		if next, err := c.CheckedBackupStatus(ctx, asked); err == nil {
			s, waited = next, asked
		}
	}
}

// findUnsaved returns a destination with a long interval that lacks changes from before a wait, or "".
func findUnsaved(s admin.BackupStatus, function string, waited time.Duration) (service string, p admin.BackupProgress) {
	for _, d := range s.Destinations {
		for _, part := range d.Parts() {
			part.Checking = false
			waits := time.Duration(d.Interval) > record.MinBackupInterval && part.Excluded == ""
			if waits && group.KeyNamed(part.Function).Function == function && !part.IsSaved(waited) {
				return d.Service, part.BackupProgress
			}
		}
	}
	return "", p
}
