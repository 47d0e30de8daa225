package usage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// removedFunctions is the function name of the row that holds the totals of removed functions. It is not a valid name, so
// only Reclaim adds to that row.
const removedFunctions = "(removed)"

// errTableChanged means that a row was updated, or the hour ended, while rows were being merged.
var errTableChanged = errors.New("the table changed in the meantime")

// Reclaim frees rows of a table that is more than half full, and returns the number of merged rows. Like Table.Fold, it
// first merges the unused rows of each function. If that is not enough, it merges the functions for which exists is false
// into one row per region. The table's total and the hourly usage stay the same.
func (h *History) Reclaim(now time.Time, exists func(function string) bool) (merged int, err error) {
	byFunction := Key.keyAfterCompaction
	byRegion := func(k Key) Key {
		if k != k.keyAfterCompaction() || exists(k.Function) {
			return k
		}
		return Key{Function: removedFunctions, Region: k.Region}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, step := range []struct {
		percentFull int
		unusedFor   time.Duration
		target      func(Key) Key
	}{
		{50, FoldAfter, byFunction},
		{50, FoldAfter, byRegion},
		{75, time.Hour, byFunction},
		{75, time.Hour, byRegion},
	} {
		if !h.table.needsCompaction(step.percentFull) {
			break
		}

		n, err := h.mergeUnused(now, step.unusedFor, step.target)
		if errors.Is(err, errTableChanged) {
			n, err = h.mergeUnused(now, step.unusedFor, step.target)
		}
		merged += n
		if err != nil {
			return merged, fmt.Errorf("reclaim usage rows: %w", err)
		}
	}
	return merged, nil
}

// mergeUnused moves the counts of unused rows to their targets, both in the table and in the totals at the start of the
// hour. The caller must hold h.mu.
func (h *History) mergeUnused(now time.Time, unusedFor time.Duration, target func(Key) Key) (merged int, err error) {
	rows, into := h.table.Rows(), map[Key]Key{}
	var unused []Row
	for _, r := range rows {
		if to := target(r.Key); !r.Other && to != r.Key && r.Last.Before(now.Add(-unusedFor)) {
			unused, into[r.Key] = append(unused, r), to
		}
	}
	if len(unused) == 0 {
		return 0, nil
	}
	h.closeHoursOf(unused, now)

	// The two files cannot be replaced together. After a crash between them, finishMerge needs a total for the row of removed
	// functions, or it would bill the growth of that row. So that total is saved first.
	totals := h.totalsAtHourStart()
	for k, c := range mergeTotals(rowTotals(rows), into) {
		if k.Function == removedFunctions {
			totals[k] = c
		}
	}
	before := h.currentHour.TotalsAtHourStart
	h.setTotalsAtHourStart(totals)
	err = h.save()
	if err == nil {
		err = h.table.mergeIfUnchanged(unused, into)
	}
	if err != nil {
		h.currentHour.TotalsAtHourStart = before
		return 0, err
	}

	h.setTotalsAtHourStart(mergeTotals(before, into))
	if err := h.table.syncDir(); err != nil {
		return len(unused), err
	}
	return len(unused), h.save()
}

// closeHoursOf ensures that closed hours have all the usage of some rows. The caller must hold h.mu.
func (h *History) closeHoursOf(rows []Row, now time.Time) {
	h.finalizeEndedHours(now)
	totals := h.totalsAtHourStart()
	if slices.ContainsFunc(rows, func(r Row) bool { return r.Counts != totals[r.Key] }) {
		h.table.rotateHour(now, true)
		h.finalizeEndedHours(now)
	}
}

// finishMerge updates the totals at the start of the hour after a merge that has changed only the table. Otherwise, the
// next use of a merged key would bill its old counts again.
func (h *History) finishMerge() {
	rows, into := mergeTotals(rowTotals(h.table.Rows()), nil), map[Key]Key{}
	for _, u := range h.currentHour.TotalsAtHourStart {
		if _, ok := rows[u.Key]; !ok {
			into[u.Key] = u.keyAfterCompaction()
		}
	}

	totals := mergeTotals(h.currentHour.TotalsAtHourStart, into)
	for k := range totals {
		c, ok := rows[k]
		switch {
		case !ok:
			delete(totals, k)
		case k.Function == removedFunctions:
			totals[k] = c
		}
	}
	if !maps.Equal(totals, h.totalsAtHourStart()) {
		h.setTotalsAtHourStart(totals)
	}
}

func (h *History) totalsAtHourStart() map[Key]Counts {
	return mergeTotals(h.currentHour.TotalsAtHourStart, nil)
}

func (h *History) setTotalsAtHourStart(totals map[Key]Counts) {
	list := make([]Used, 0, len(totals))
	for k, c := range totals {
		list = append(list, Used{k, c})
	}
	h.currentHour.TotalsAtHourStart, h.dirty = list, true
}

// mergeTotals sums rows by key, after replacing the keys that into lists.
func mergeTotals(rows []Used, into map[Key]Key) map[Key]Counts {
	totals := make(map[Key]Counts, len(rows))
	for i := range rows {
		k := cmp.Or(into[rows[i].Key], rows[i].Key)
		sum := totals[k]
		sum.Plus(&rows[i].Counts)
		totals[k] = sum
	}
	return totals
}
