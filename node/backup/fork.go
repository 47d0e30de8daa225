package backup

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/blob"
)

// A writer that lacks writes of its stream, for example after a start from an old disk image, leaves that stream alone and
// continues in a further history. A history has only the streams that have forked, and shares all others with the one before it.
// A Reader refuses to pick a history. Once an operator has chosen the data of the running cluster, its writers return to the
// first history with a full copy, and the forks end.

const (
	// FirstHistory has the streams that have not forked. Releases before 0.6 know no other.
	FirstHistory = 1
	// AllHistories makes a Reader merge the records of all histories, to find revocations and hard rules.
	AllHistories = -1

	forkBegan = "began"
	forkEnded = "ended"
)

// Fork says that a stream continues in a further history.
type Fork struct {
	Node     perigee.NodeID `json:"node"`      // the writer that lacked writes
	Began    time.Time      `json:"began"`     // the time since which that writer has had other data than the first history
	OtherEnd time.Time      `json:"other_end"` // the newest write in the first history at that time

	Stream Stream    `json:"-"` // the new stream
	Ended  time.Time `json:"-"` // when the first history had the chosen data; zero while the fork is open
}

// Group returns the name of the group that has forked, or false for the records of a node.
func (f Fork) Group() (string, bool) { return strings.CutPrefix(f.Stream.name, groupsDir) }

// covers reports whether both sides existed at a time. The zero time stands for the present.
func (f Fork) covers(at time.Time) bool {
	if at.IsZero() {
		return f.Ended.IsZero()
	}
	return !at.Before(f.Began) && (f.Ended.IsZero() || at.Before(f.Ended))
}

func (st Stream) forkName(event string) string {
	return fmt.Sprintf("%s.%d.%s", event, st.history, strings.Replace(st.name, "/", ".", 1))
}

func (st Stream) forkKey(event string) string { return st.site.dir + forksDir + st.forkName(event) }

// Forks is a list of forks, with the highest history first.
type Forks []Fork

// Open returns the forks of a stream that have not ended.
func (list Forks) Open(st Stream) Forks {
	return slices.DeleteFunc(slices.Clone(list), func(f Fork) bool { return f.Stream.name != st.name || !f.Ended.IsZero() })
}

// Next returns the stream for a new fork of st, in a history above those that an operator has resolved. Streams that fork
// before the same choice share a history, so that one number selects everything that was on an old disk.
func (list Forks) Next(st Stream, resolved int) Stream {
	history := max(FirstHistory, resolved) + 1
	for _, f := range list {
		history = max(history, f.Stream.history)
		if f.Stream.name == st.name || !f.Ended.IsZero() {
			history = max(history, f.Stream.history+1)
		}
	}
	return st.In(history)
}

// Forks returns all forks that have not expired.
func (s *Site) Forks(ctx context.Context) (list Forks, err error) {
	entries, err := s.bucket.List(ctx, s.dir+forksDir, "", 0)
	if err != nil {
		return nil, err
	}
	written := map[string]time.Time{}
	for _, e := range entries {
		written[e.Name] = e.Modified
	}
	for _, e := range entries {
		number, name, _ := strings.Cut(strings.TrimPrefix(e.Name, forkBegan+"."), ".")
		history, err := strconv.Atoi(number)
		st := s.stream(strings.Replace(name, ".", "/", 1), history)
		if err != nil || history <= FirstHistory || st.forkName(forkBegan) != e.Name {
			continue
		}
		f, err := s.readFork(ctx, e)
		if err != nil {
			return nil, err
		}
		f.Stream, f.Ended = st, written[st.forkName(forkEnded)]
		list = append(list, f)
	}
	slices.SortStableFunc(list, func(a, b Fork) int { return cmp.Compare(b.Stream.history, a.Stream.history) })
	return list, nil
}

func (s *Site) readFork(ctx context.Context, e blob.BucketEntry) (Fork, error) {
	if known, ok := s.forks.Load(e); ok {
		return known.(Fork), nil
	}
	o, err := s.fetch(ctx, s.dir+forksDir+e.Name, maxHeaderBytes)
	if asDamage(err) != nil || (err == nil && o.Fork == nil) { // damage must not hide a history
		return Fork{Began: e.Modified, OtherEnd: e.Modified}, nil
	} else if err != nil {
		return Fork{}, err
	}
	s.forks.Store(e, *o.Fork)
	return *o.Fork, nil
}

// Begin records the fork. It must succeed before anything is written to its stream.
func (f Fork) Begin(ctx context.Context, sealer *Sealer) error {
	return f.Stream.site.putPart(ctx, sealer, &header{Key: f.Stream.forkKey(forkBegan), Fork: &f}, nil)
}

// End lets the fork expire. The first history must have the chosen data.
func (f Fork) End(ctx context.Context) error {
	return f.Stream.site.ensure(ctx, f.Stream.forkKey(forkEnded), []byte("ended\n"))
}

// Delete removes the fork and its stream.
func (f Fork) Delete(ctx context.Context) error {
	if err := f.Stream.delete(ctx); err != nil {
		return err
	}
	return f.Stream.site.bucket.Delete(ctx, f.Stream.forkKey(forkBegan), f.Stream.forkKey(forkEnded))
}

// readForks finds the forks that matter for the Reader's time and history.
func (r *Reader) readForks(ctx context.Context) error {
	all, err := r.site.Forks(ctx)
	r.resolved = slices.DeleteFunc(slices.Clone(all), func(f Fork) bool { return f.Ended.IsZero() || (!r.at.IsZero() && r.at.Before(f.Ended)) })
	r.forks = slices.DeleteFunc(all, func(f Fork) bool {
		named := f.Stream.history == r.history && (r.at.IsZero() || !r.at.Before(f.Began))
		return !named && !f.covers(r.at)
	})
	return err
}

// follow returns the side of a stream that belongs to the Reader's history.
func (r *Reader) follow(st Stream) Stream {
	for _, f := range r.forks {
		if f.Stream.name == st.name && f.Stream.history <= r.history {
			return f.Stream
		}
	}
	return st
}

// checkHistory returns an error that describes the histories, unless there is only one or the caller has chosen one.
func (r *Reader) checkHistory(ctx context.Context) error {
	exists := slices.ContainsFunc(r.forks, func(f Fork) bool { return f.Stream.history == r.history })
	switch {
	case r.history == FirstHistory && len(r.forks) == 0 && len(r.resolved) > 0:
		last := slices.MaxFunc(r.resolved, func(a, b Fork) int { return a.Began.Compare(b.Began) })
		at := last.Began
		for _, f := range r.resolved {
			if f.OtherEnd.After(at) { // the clock of an old image may be behind
				at = f.OtherEnd
			}
		}
		return fmt.Errorf("the fork was resolved at %s, and history 1 has had the chosen data since: for the writes that it had before, use --history 1 --at %s; for the chosen data, leave out --history",
			formatTime(last.Ended), formatTime(at))
	case exists || r.history == FirstHistory || r.history == AllHistories || (r.history == 0 && len(r.forks) == 0):
		return nil
	case len(r.forks) == 0:
		return fmt.Errorf("the backup has no history %d as of that time: leave out --history", r.history)
	}
	var lines []string
	for _, f := range slices.Backward(r.forks) {
		first, errFirst := f.Stream.In(FirstHistory).end(ctx)
		own, err := f.Stream.end(ctx)
		if err := cmp.Or(errFirst, err); err != nil {
			return err
		}
		if !f.Ended.IsZero() { // the chosen data has followed
			first = f.OtherEnd
		}
		subject, progress := "records of "+path.Base(f.Stream.name), "has no complete copy"
		if name, ok := f.Group(); ok {
			subject = "state of " + name
		}
		if !own.IsZero() {
			progress = "was written until " + formatTime(own)
		}
		lines = append(lines, fmt.Sprintf("%s: history %d was written until %s; history %d, which %s began at %s without some of those writes, %s",
			subject, FirstHistory, formatTime(first), f.Stream.history, f.Node, formatTime(f.Began), progress))
	}
	return fmt.Errorf("the backup has several histories: choose one with --history NUMBER:\n  %s", strings.Join(lines, "\n  "))
}
