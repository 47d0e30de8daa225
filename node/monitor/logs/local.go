package logs

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/runtime"
)

// localStream sends the lines of this node to one client.
type localStream struct {
	*Logs
	query Query
	emit  func([]admin.LogEvent) error

	fromDisk map[lineIdentity]int // lines that the archive has supplied, and that the memory must not repeat
	omitted  string               // the jurisdiction of a line that was left out
	reported bool                 // the client has been told of that
}

type lineIdentity struct {
	time          int64
	request, text string
}

func identityOf(line *runtime.Line) lineIdentity {
	return lineIdentity{line.Time.UnixNano(), line.Request, line.Text}
}

// sendEarlierLines sends one line more than was asked for, from which the receiver learns that there are older ones.
func (s *localStream) sendEarlierLines(ctx context.Context, r *lineReader) error {
	buffered, _, _ := r.read(maxLinesPerFunction) // the archive has what the buffer has dropped
	found, kept, err := s.lines.Archive.Load().Search(ctx, &traffic.ArchiveQuery{
		Search:   s.query.search,
		Function: s.query.Function,
		Last:     s.query.last + 1,
		Series: func(series traffic.Series) bool {
			return series.Kind == traffic.KindLines && s.mayRelay(series.Within)
		},
		Heartbeat: func() error { return s.emit(nil) },
	})
	if err != nil {
		return err
	}

	lines := make([]runtime.Line, len(found))
	s.fromDisk = map[lineIdentity]int{}
	for i := range found {
		lines[i] = lineOf(&found[i])
		s.fromDisk[identityOf(&lines[i])]++
	}
	lines = append(lines, s.selectFrom(buffered)...)
	slices.SortStableFunc(lines, func(a, b runtime.Line) int { return a.Time.Compare(b.Time) })
	lines = lines[max(0, len(lines)-s.query.last-1):]

	events := s.appendEvents([]admin.LogEvent{{Node: s.self.ID, Kept: kept}}, lines)
	return s.emit(append(events, admin.LogEvent{Node: s.self.ID, CaughtUp: true}))
}

// sendNewLines runs until ctx is canceled or the client fails.
func (s *localStream) sendNewLines(ctx context.Context, r *lineReader) error {
	beat := time.NewTicker(heartbeatInterval)
	defer beat.Stop()
	for {
		list, missed, wake := r.read(maxLinesPerBatch)
		var events []admin.LogEvent
		if missed > 0 {
			events = append(events, admin.LogEvent{Node: s.self.ID, Missed: missed})
		}
		if events = s.appendEvents(events, s.selectFrom(list)); len(events) > 0 {
			if err := s.emit(events); err != nil {
				return err
			}
		}

		if len(list) == 0 {
			s.fromDisk = nil // the buffer has been read beyond them
		} else { // continue at once, but with heartbeats even if the search rejects every line
			wake = alwaysReady
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wake:
		case <-beat.C:
			if err := s.emit(nil); err != nil {
				return err
			}
		}
	}
}

var alwaysReady = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// selectFrom filters lines from the memory, in place.
func (s *localStream) selectFrom(lines []runtime.Line) []runtime.Line {
	return slices.DeleteFunc(lines, func(line runtime.Line) bool {
		if id := identityOf(&line); s.fromDisk[id] > 0 {
			s.fromDisk[id]--
			return true
		}
		isForgotten := line.Function == ""
		return isForgotten || !s.mayRelay(line.Within) || !s.query.search.Matches(line.Time, line.Host, line.Request, line.Text)
	})
}

// mayRelay reports whether lines that are bound to a jurisdiction may pass through the client's node.
func (s *localStream) mayRelay(within string) bool {
	ok := within == "" || manifest.MayRelay(s.gossip.View(), within, s.query.relay)
	if !ok {
		s.omitted = within
	}
	return ok
}

// appendEvents also tells the client, once, that lines are omitted.
func (s *localStream) appendEvents(events []admin.LogEvent, lines []runtime.Line) []admin.LogEvent {
	if s.omitted != "" && !s.reported {
		s.reported = true
		events = append(events, admin.LogEvent{Node: s.self.ID, Omitted: manifest.RelayNotice(s.omitted, s.query.relay.ID, s.self.ID)})
	}
	for i := range lines {
		events = append(events, s.logEvent(&lines[i]))
	}
	return events
}
