package logs

import (
	"log/slog"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime"
)

// Limits of the log buffers.
const (
	keepLines = 1000      // lines per function
	keepBytes = 256 << 10 // bytes per function
	keepAll   = 16 << 20  // bytes for all functions
	lineCost  = 160       // overhead per line in bytes
)

// Lines buffers the latest log lines of each function in memory. When the total limit is exceeded, the lines of the
// function that logged least recently are evicted.
type Lines struct {
	mu    sync.Mutex // guards the fields below and the rings
	rings map[string]*ring
	bytes int
	clock uint64 // line counter that orders the rings for eviction
	limit int    // bytes of all lines together
}

// ring holds one function's latest lines. first is the sequence number of the oldest one.
type ring struct {
	list    []runtime.Line
	first   uint64
	bytes   int
	last    uint64        // lines.clock at the last line
	wake    chan struct{} // closed when a line is added; nil if no reader is waiting
	readers int           // a ring with readers is not deleted
}

func NewLines() *Lines { return &Lines{rings: map[string]*ring{}, limit: keepAll} }

// Keep adds a line to its function's buffer.
func (l *Lines) Keep(line runtime.Line) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.ringLocked(line.Function)
	l.clock++
	r.last = l.clock
	n := cost(&line)
	for len(r.list) > 0 && (len(r.list) == keepLines || r.bytes+n > keepBytes) {
		l.dropLocked(r, 1)
	}
	r.list = append(r.list, line)
	r.bytes += n
	l.bytes += n
	for l.bytes > l.limit {
		l.evictLocked()
	}
	if r.wake != nil {
		close(r.wake)
		r.wake = nil
	}
}

func cost(line *runtime.Line) int { return lineCost + len(line.Text) }

// Crashed logs the reason a guest failed.
func (l *Lines) Crashed(function string, rev perigee.RevisionID, request string, err *runtime.GuestError) {
	text := "request failed: " + string(err.Kind)
	if err.Detail != "" {
		text += ": " + err.Detail
	}
	l.Keep(runtime.Line{Time: time.Now(), Level: slog.LevelError, Function: function, Revision: rev, Request: request, Text: printableLine(text)})
}

// printableLine truncates s and replaces its non-printable characters.
func printableLine(s string) string {
	return strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) {
			return '·'
		}
		return c
	}, s[:min(len(s), 4<<10)])
}

func (l *Lines) ringLocked(function string) *ring {
	r := l.rings[function]
	if r == nil {
		r = &ring{}
		l.rings[function] = r
	}
	return r
}

// dropLocked drops the oldest n lines of a ring.
func (l *Lines) dropLocked(r *ring, n int) {
	for i := range n {
		c := cost(&r.list[i])
		r.bytes -= c
		l.bytes -= c
		r.list[i] = runtime.Line{}
	}
	r.list = r.list[n:]
	r.first += uint64(n)
}

// evictLocked drops all lines of the function that logged least recently.
func (l *Lines) evictLocked() {
	name, oldest := "", (*ring)(nil)
	for n, r := range l.rings {
		if len(r.list) > 0 && (oldest == nil || r.last < oldest.last) {
			name, oldest = n, r
		}
	}
	l.dropLocked(oldest, len(oldest.list))
	l.deleteIfUnusedLocked(name, oldest)
}

// deleteIfUnusedLocked deletes a ring that has no lines and no readers.
func (l *Lines) deleteIfUnusedLocked(name string, r *ring) {
	if len(r.list) == 0 && r.readers == 0 {
		delete(l.rings, name)
	}
}

// reader is a cursor over one function's lines. It is not safe for concurrent use.
type reader struct {
	lines    *Lines
	function string
	ring     *ring
	next     uint64
}

// open returns a reader that begins with the first line that is not older than since.
func (l *Lines) open(function string, since time.Time) *reader {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.ringLocked(function)
	r.readers++
	next := r.first
	for i := range r.list {
		if !r.list[i].Time.Before(since) {
			break
		}
		next++
	}
	return &reader{l, function, r, next}
}

// read returns the next batch of lines and the number that were dropped before this reader saw them. If no line is
// available, wake is closed when one arrives.
func (r *reader) read(most int) (list []runtime.Line, missed uint64, wake <-chan struct{}) {
	r.lines.mu.Lock()
	defer r.lines.mu.Unlock()
	if r.next < r.ring.first {
		missed, r.next = r.ring.first-r.next, r.ring.first
	}
	rest := r.ring.list[r.next-r.ring.first:]
	if len(rest) > 0 {
		list = append(list, rest[:min(most, len(rest))]...)
		r.next += uint64(len(list))
		return list, missed, nil
	}
	if r.ring.wake == nil {
		r.ring.wake = make(chan struct{})
	}
	return nil, missed, r.ring.wake
}

func (r *reader) close() {
	r.lines.mu.Lock()
	defer r.lines.mu.Unlock()
	r.ring.readers--
	r.lines.deleteIfUnusedLocked(r.function, r.ring)
}
