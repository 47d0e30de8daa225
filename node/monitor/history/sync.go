package history

import (
	"context"
	"encoding/binary"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/peercall"
)

// A node misses the records that were garbage-collected before it joined or while it was down. It therefore compares
// its journal with a peer's, and copies the days that differ:
//
//	GET /history/days?unless=SUM  a checksum for each day as a JSON object, or {} if all entries have the checksum SUM
//	GET /history?days=1,2         the entries of those days, counted from 1970 in UTC

const (
	syncInterval      = time.Minute
	firstSyncInterval = time.Second // doubles until a peer has answered, or until it reaches syncInterval
	syncTimeout       = time.Minute
	// saveDelay collects a burst of changes into one write. A crash in between loses nothing, because the node's log
	// of signed records keeps obsolete records until it is compacted.
	saveDelay = 200 * time.Millisecond
)

// Run saves new changes and fills gaps until ctx is canceled. peer returns the node to copy from, or nil if none is up.
func (j *Journal) Run(ctx context.Context, peer func() http.RoundTripper) error {
	save := func() {
		if err := j.save(); err != nil {
			j.log.Warn("failed to save the history", "err", err)
		}
	}
	defer save()
	interval := firstSyncInterval
	next := time.NewTimer(interval)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-j.wake:
			backoff.Sleep(ctx, saveDelay)
			save()
		case <-next.C:
			interval = backoff.Next(interval, firstSyncInterval, syncInterval)
			if from := peer(); from != nil {
				if err := j.copyFrom(ctx, from); err != nil {
					j.log.Debug("failed to copy the history from a peer", "err", err)
				} else {
					interval = syncInterval
				}
			}
			save() // also repeats a write that failed
			next.Reset(interval)
		}
	}
}

// daysMethod calls ServeDays.
var daysMethod = peercall.Method[string, map[int64]uint64]{Route: "GET /history/days", Param: "unless"}

// copyFrom adds the entries that a peer has and this journal lacks.
func (j *Journal) copyFrom(ctx context.Context, peer http.RoundTripper) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	mine, total := j.checksums()
	theirs, err := daysMethod.Send(ctx, peer, strconv.FormatUint(total, 10))
	if err != nil {
		return err
	}
	var days []string
	for day, sum := range theirs {
		if mine[day] != sum {
			days = append(days, strconv.FormatInt(day, 10))
		}
	}
	if len(days) == 0 {
		return nil
	}
	resp, err := peercall.Get(ctx, peer, "/history?days="+strings.Join(days, ","))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	entries, _, err := decode(resp.Body)
	defer j.lock()()
	j.merge(entries) // even after an error, so that a slow link makes progress
	return err
}

func dayOf(e *entry) int64 { return e.Time.Unix() / (24 * 60 * 60) }

// checksums returns a checksum of each day's entries, and one of all entries.
func (j *Journal) checksums() (byDay map[int64]uint64, total uint64) {
	defer j.lock()()
	byDay = map[int64]uint64{}
	for _, e := range j.entries {
		sum := binary.BigEndian.Uint64(e.ID[:])
		if e.Partial {
			sum = binary.BigEndian.Uint64(e.ID[8:])
		}
		byDay[dayOf(e)] += sum
		total += sum
	}
	return byDay, total
}

// ServeDays handles GET /history/days from a peer.
func (j *Journal) ServeDays(w http.ResponseWriter, r *http.Request) {
	byDay, total := j.checksums()
	if r.URL.Query().Get("unless") == strconv.FormatUint(total, 10) {
		clear(byDay)
	}
	peercall.WriteJSON(w, http.StatusOK, byDay)
}

// ServeEntries handles GET /history from a peer.
func (j *Journal) ServeEntries(w http.ResponseWriter, r *http.Request) {
	wanted := map[int64]bool{}
	for text := range strings.SplitSeq(r.URL.Query().Get("days"), ",") {
		day, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			http.Error(w, "days must be a list of integers", http.StatusBadRequest)
			return
		}
		wanted[day] = true
	}
	unlock := j.lock()
	b := encode(slices.DeleteFunc(slices.Clone(j.entries), func(e *entry) bool { return !wanted[dayOf(e)] }))
	unlock()
	_, _ = w.Write(b) // the peer tries again
}
