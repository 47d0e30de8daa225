package logs

import (
	"cmp"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/runtime"
)

// Limits of the log buffers.
const (
	maxLinesPerFunction = 1000
	maxBytesPerFunction = 256 << 10
	maxBufferedLogBytes = 16 << 20 // total for the logs of all functions
	lineOverheadBytes   = 160      // estimated memory per line in addition to its text
)

// maxCrashesPerSecond keeps a function that fails every request from flooding the node's log.
const maxCrashesPerSecond = 100

// Lines buffers the latest log lines of each function in memory. When the total limit is exceeded, the lines of the
// function that logged least recently are evicted.
type Lines struct {
	// NodeLog also gets the reasons why guests failed, in the format of their own output. It is optional, and must be set
	// before any use.
	NodeLog *slog.Logger
	// Archive gets every line. It is optional.
	Archive   atomic.Pointer[traffic.Archive]
	crashRate *rate.Limiter
	hosts     requestHosts

	mu           sync.Mutex // guards the fields below and the buffers
	buffers      map[string]*lineBuffer
	bytes        int
	writeCounter uint64 // line counter that orders the buffers for eviction
	maxBytes     int    // bytes of all lines together
}

// lineBuffer holds one function's latest lines. firstSeq is the sequence number of the oldest one.
type lineBuffer struct {
	lines        []runtime.Line
	firstSeq     uint64
	bytes        int
	lastWriteSeq uint64        // value of Lines.writeCounter when the last line was added
	lineAdded    chan struct{} // closed when a line is added; nil if no reader is waiting
	readers      int           // a buffer with readers is not deleted
}

func NewLines() *Lines {
	return &Lines{
		crashRate: rate.NewLimiter(maxCrashesPerSecond, maxCrashesPerSecond),
		buffers:   map[string]*lineBuffer{},
		maxBytes:  maxBufferedLogBytes,
	}
}

// Keep adds a line to its function's buffer and to the archive. It returns the line with the host and jurisdiction of its
// request.
func (l *Lines) Keep(line runtime.Line) runtime.Line {
	host, within := l.hosts.of(line.Request)
	line.Host, line.Within = host, cmp.Or(line.Within, within)
	l.Archive.Load().Add(traffic.Series{Function: line.Function, Kind: traffic.KindLines, Within: line.Within}, &traffic.Entry{
		Time:   line.Time,
		Host:   line.Host,
		ID:     line.Request,
		Fields: []string{line.Text, "", line.Level.String(), string(line.Revision), line.Trace},
	})

	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.bufferForLocked(line.Function)
	l.writeCounter++
	r.lastWriteSeq = l.writeCounter
	n := lineSize(&line)
	for len(r.lines) > 0 && (len(r.lines) == maxLinesPerFunction || r.bytes+n > maxBytesPerFunction) {
		l.dropOldestLocked(r, 1)
	}
	r.lines = append(r.lines, line)
	r.bytes += n
	l.bytes += n
	for l.bytes > l.maxBytes {
		l.evictLocked()
	}
	if r.lineAdded != nil {
		close(r.lineAdded)
		r.lineAdded = nil
	}
	return line
}

// lineOf returns a line that Keep has added to the archive.
func lineOf(f *traffic.Found) runtime.Line {
	line := runtime.Line{Time: f.Time, Function: f.Function, Within: f.Within, Host: f.Host, Request: f.ID}
	var unused, level string
	f.Assign(&line.Text, &unused, &level, (*string)(&line.Revision), &line.Trace)
	_ = line.Level.UnmarshalText([]byte(level)) // an unknown level counts as INFO
	return line
}

// Forget drops the matching lines from memory. Empty lines take their places, so that readers keep their positions.
func (l *Lines) Forget(match func(*runtime.Line) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.buffers {
		for i := range r.lines {
			if line := &r.lines[i]; line.Function != "" && match(line) {
				freed := lineSize(line) - lineOverheadBytes
				r.bytes -= freed
				l.bytes -= freed
				*line = runtime.Line{}
			}
		}
	}
}

func lineSize(line *runtime.Line) int { return lineOverheadBytes + len(line.Text) + len(line.Trace) }

// Crashed logs the reason a guest failed.
func (l *Lines) Crashed(function string, rev perigee.RevisionID, request string, err *runtime.GuestError) {
	l.CrashedWithin("", function, rev, request, err)
}

// CrashedWithin is like Crashed, and sets the line's Within.
func (l *Lines) CrashedWithin(within, function string, rev perigee.RevisionID, request string, err *runtime.GuestError) {
	l.logCrash(runtime.Line{Function: function, Revision: rev, Request: request, Within: within}, err)
}

// CrashedInTrace is like Crashed, and sets the line's Trace.
func (l *Lines) CrashedInTrace(trace, function string, rev perigee.RevisionID, request string, err *runtime.GuestError) {
	l.logCrash(runtime.Line{Function: function, Revision: rev, Request: request, Trace: trace}, err)
}

func (l *Lines) logCrash(line runtime.Line, err *runtime.GuestError) {
	text := "request failed: " + string(err.Kind)
	if err.Detail != "" {
		text += ": " + err.Detail
	}
	line.Time, line.Level, line.Text = time.Now(), slog.LevelError, printableLine(text)
	l.Keep(line)

	if l.NodeLog == nil || !l.crashRate.Allow() {
		return
	}
	log := l.NodeLog.With("function", line.Function, "revision", line.Revision, "id", line.Request)
	if line.Trace != "" {
		log = log.With("trace", line.Trace)
	}
	log.Error("guest", "line", line.Text)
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

func (l *Lines) bufferForLocked(function string) *lineBuffer {
	r := l.buffers[function]
	if r == nil {
		r = &lineBuffer{}
		l.buffers[function] = r
	}
	return r
}

// dropOldestLocked drops the oldest n lines of a buffer.
func (l *Lines) dropOldestLocked(r *lineBuffer, n int) {
	for i := range n {
		c := lineSize(&r.lines[i])
		r.bytes -= c
		l.bytes -= c
		r.lines[i] = runtime.Line{}
	}
	r.lines = r.lines[n:]
	r.firstSeq += uint64(n)
}

// evictLocked drops all lines of the function that logged least recently.
func (l *Lines) evictLocked() {
	name, oldest := "", (*lineBuffer)(nil)
	for n, r := range l.buffers {
		if len(r.lines) > 0 && (oldest == nil || r.lastWriteSeq < oldest.lastWriteSeq) {
			name, oldest = n, r
		}
	}
	l.dropOldestLocked(oldest, len(oldest.lines))
	l.deleteIfUnusedLocked(name, oldest)
}

// deleteIfUnusedLocked deletes a buffer that has no lines and no readers.
func (l *Lines) deleteIfUnusedLocked(name string, r *lineBuffer) {
	if len(r.lines) == 0 && r.readers == 0 {
		delete(l.buffers, name)
	}
}

// lineReader is a cursor over one function's lines. It is not safe for concurrent use.
type lineReader struct {
	lines    *Lines
	function string
	buffer   *lineBuffer
	nextSeq  uint64
}

// newReader returns a reader that begins with the first line that is not older than since.
func (l *Lines) newReader(function string, since time.Time) *lineReader {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.bufferForLocked(function)
	r.readers++
	next := r.firstSeq
	for i := range r.lines {
		if !r.lines[i].Time.Before(since) {
			break
		}
		next++
	}
	return &lineReader{l, function, r, next}
}

// read returns the next batch of lines and the number that were dropped before this reader saw them. If no line is
// available, wake is closed when one arrives.
func (r *lineReader) read(limit int) (list []runtime.Line, missed uint64, wake <-chan struct{}) {
	r.lines.mu.Lock()
	defer r.lines.mu.Unlock()
	if r.nextSeq < r.buffer.firstSeq {
		missed, r.nextSeq = r.buffer.firstSeq-r.nextSeq, r.buffer.firstSeq
	}
	rest := r.buffer.lines[r.nextSeq-r.buffer.firstSeq:]
	if len(rest) > 0 {
		list = append(list, rest[:min(limit, len(rest))]...)
		r.nextSeq += uint64(len(list))
		return list, missed, nil
	}
	if r.buffer.lineAdded == nil {
		r.buffer.lineAdded = make(chan struct{})
	}
	return nil, missed, r.buffer.lineAdded
}

func (r *lineReader) close() {
	r.lines.mu.Lock()
	defer r.lines.mu.Unlock()
	r.buffer.readers--
	r.lines.deleteIfUnusedLocked(r.function, r.buffer)
}
