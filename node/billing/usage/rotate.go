package usage

import "time"

// hourSnapshot holds a table's totals at the end of an hour.
type hourSnapshot struct {
	hour    time.Time // start of the hour that ended
	takenAt time.Time
	rows    []Row
}

// outsideHour reports whether now is outside the hour that starts at h. A clock set back by less than an hour does not
// count as leaving it.
func outsideHour(h int64, now time.Time) bool {
	s := now.Unix()
	return s >= h+3600 || s < h-3600
}

// rotateHour snapshots the rows at the end of an hour, before any usage of the next hour is added. If early is set, it
// does so even though the hour has not ended.
func (t *Table) rotateHour(now time.Time, early bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.currentHour.Load()
	if t.closed || h == 0 || (!early && !outsideHour(h, now)) {
		return
	}
	t.snapshots = append(t.snapshots, hourSnapshot{time.Unix(h, 0).UTC(), now.UTC(), t.rowsLocked()})
	t.currentHour.Store(startOfHour(now).Unix())
}

// takeSnapshots returns and clears the pending snapshots. It first rotates the hour if that ended without a call to
// Add.
func (t *Table) takeSnapshots(now time.Time) []hourSnapshot {
	if h := t.currentHour.Load(); h != 0 && outsideHour(h, now) {
		t.rotateHour(now, false)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	out := t.snapshots
	t.snapshots = nil
	return out
}

func startOfHour(t time.Time) time.Time { return t.UTC().Truncate(time.Hour) }
