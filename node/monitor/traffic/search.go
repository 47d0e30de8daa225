package traffic

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

// ArchiveQuery selects the latest entries of an Archive.
type ArchiveQuery struct {
	admin.Search
	Function string // "" = all
	Last     int

	Series    func(Series) bool         // whether to read a series
	Match     func(Series, *Entry) bool // further conditions; may be nil
	Heartbeat func() error              // is called every second; may be nil
}

// Found is an entry that a search has selected.
type Found struct {
	Series
	Entry
}

func (e *Entry) matches(s *admin.Search) bool {
	return !e.isGap() && s.Matches(e.Time, e.Host, e.ID, e.Fields[:searchedFields]...)
}

// Search returns the selected entries, oldest first, including all that were added before the call. Files that it cannot
// read cause only a warning in the result.
func (a *Archive) Search(ctx context.Context, q *ArchiveQuery) ([]Found, *admin.Kept, error) {
	if a == nil || a.cfg.MaxBytes <= 0 {
		return nil, &admin.Kept{Warning: "the node keeps only recent records in memory, because its log_size is 0"}, nil
	}
	if q.Last == 0 { // a live view does not wait for the disk
		return nil, &admin.Kept{}, nil
	}

	s := &archiveSearch{query: q, tick: time.NewTicker(heartbeatInterval)}
	defer s.tick.Stop()
	for isWaiting := true; isWaiting; {
		select {
		case a.searches <- struct{}{}:
			isWaiting = false
		case <-s.tick.C:
			if err := s.heartbeat(); err != nil {
				return nil, nil, err
			}
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		}
	}
	defer func() { <-a.searches }()

	a.flush()
	segments, readErr := a.segmentsOf(q.Function)
	d := a.cfg.View().Desired
	segments = slices.DeleteFunc(segments, func(g segment) bool { return !a.mayKeepSegment(d, &g) || !q.Series(g.Series) })
	slices.SortFunc(segments, func(a, b segment) int { return b.first.Compare(a.first) })

	kept := &admin.Kept{}
	for _, g := range segments {
		kept.Since = g.first.UTC()
		if g.last.Before(q.Since) || g.last.Before(s.cutoff) {
			continue
		}
		readErr = cmp.Or(readErr, s.scan(&g))

		select {
		case <-s.tick.C:
			if err := s.heartbeat(); err != nil {
				return nil, nil, err
			}
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		default:
		}
	}

	switch dropped := s.dropped + a.unrecordedDrops(q); {
	case readErr != nil:
		kept.Warning = "some records cannot be read: " + printable(readErr.Error())
	case dropped > 0:
		kept.Warning = fmt.Sprintf("%d records were not saved, because the disk was too slow or almost full", dropped)
	}
	return s.found, kept, nil
}

// segmentsOf lists the segments of one function, or of all.
func (a *Archive) segmentsOf(function string) (all []segment, err error) {
	functions, err := listFunctions(a.cfg.Dir)
	for _, name := range functions {
		if function == "" || function == name {
			segments, listErr := listSegments(a.cfg.Dir, name)
			all, err = append(all, segments...), cmp.Or(err, listErr)
		}
	}
	return all, err
}

// unrecordedDrops counts the dropped entries that no file mentions yet.
func (a *Archive) unrecordedDrops(q *ArchiveQuery) (dropped int) {
	a.mu.Lock()
	queue := make(map[Series]int, len(a.queue))
	for s, queued := range a.queue {
		if queued.dropped > 0 && (q.Function == "" || q.Function == s.Function) {
			queue[s] = queued.dropped
		}
	}
	a.mu.Unlock()

	for s, n := range queue {
		if q.Series(s) { // without the lock, for which requests wait
			dropped += n
		}
	}
	return dropped
}

// archiveSearch is the state of one call of Archive.Search.
type archiveSearch struct {
	query   *ArchiveQuery
	tick    *time.Ticker
	content bytes.Buffer

	found   []Found   // sorted, except during a scan
	cutoff  time.Time // once enough entries are found, the time of the oldest
	dropped int
}

func (s *archiveSearch) heartbeat() error {
	if s.query.Heartbeat == nil {
		return nil
	}
	return s.query.Heartbeat()
}

func (s *archiveSearch) scan(g *segment) error {
	file, err := os.Open(g.path)
	if err != nil {
		return ignoreMissing(err)
	}
	defer file.Close()
	s.content.Reset()
	_, err = s.content.ReadFrom(file)

	q, before := s.query, len(s.found)
	eachEntry(s.content.Bytes(), func(e *Entry) {
		switch {
		case e.Time.Before(s.cutoff):
		case e.isGap() && q.Covers(e.Time):
			n, _ := strconv.Atoi(e.ID) // a damaged record fails its checksum
			s.dropped += n
		case e.matches(&q.Search) && (q.Match == nil || q.Match(g.Series, e)):
			s.found = append(s.found, Found{g.Series, *e})
			e.Fields = make([]string, 0, len(e.Fields)) // the result owns the previous slice
		}
	})
	if len(s.found) == before {
		return err
	}

	slices.SortStableFunc(s.found, func(a, b Found) int { return a.Time.Compare(b.Time) })
	if excess := len(s.found) - q.Last; excess >= 0 {
		s.found = slices.Delete(s.found, 0, excess)
		s.cutoff = s.found[0].Time
	}
	return err
}
