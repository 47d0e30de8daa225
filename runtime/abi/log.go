package abi

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/time/rate"
)

// Limits on guest logging. Each function has its own rate limit, so a noisy function cannot suppress the logs of
// others.
const (
	maxLogLineBytes       = 4 << 10 // bytes; longer lines are cut
	maxLogBytesPerRequest = 64 << 10
	logBytesPerSecond     = rate.Limit(256 << 10)
	logBurstBytes         = 1 << 20
	// logLineOverhead is about what the node's log adds to each line: the time, level, node, function, revision and request ID.
	logLineOverhead = 160
)

// LogRate limits the log bytes per second of all requests to a function and counts dropped lines. It is safe for
// concurrent use.
type LogRate struct {
	limiter      *rate.Limiter
	notices      *rate.Limiter // lets some reports of dropped lines pass while limiter is exhausted
	droppedLines atomic.Int64  // dropped lines that have not been reported yet
}

// NewLogRate returns a log rate limiter for one function.
func NewLogRate() *LogRate {
	return &LogRate{limiter: rate.NewLimiter(logBytesPerSecond, logBurstBytes), notices: rate.NewLimiter(1, 1)}
}

// allow charges a line with its size in the node's log, which escapes some characters.
func (r *LogRate) allow(now time.Time, text string) bool {
	escapes := strings.Count(text, `"`) + strings.Count(text, `\`) + strings.Count(text, "\t")
	return r.limiter.AllowN(now, logLineOverhead+len(text)+escapes)
}

// RequestID is the header that passes the request ID from the gateway to the guest.
const RequestID = "Perigee-Request-Id"

// Line is a line of guest output, sanitized for display in a terminal.
type Line struct {
	Time    time.Time
	Level   slog.Level
	Request string // request ID, or "" during startup
	Text    string
	Trace   string // see Log.Trace
}

// Log collects a guest's output during one request. Lines over the limits are counted and dropped.
type Log struct {
	out            *slog.Logger
	rate           *LogRate
	requestID      string
	onLine         func(Line) // may be nil
	remainingBytes int
	Dropped        *atomic.Int64 // counter of dropped bytes, shared with the caller

	Trace string // the trace ID that is attached to each line; "" unless the request is sampled
	// Prefix precedes each line, except for the heading of an uncaught exception, which the status must recognize.
	Prefix string

	Translate func(string) string // rewrites each line, for example with a source map; may be nil
	Secrets   *strings.Replacer   // removes the function's secrets from each line; may be nil
	// Redirect, if it is not nil, receives standard output and standard error as they are, instead of the log.
	Redirect func(slog.Level, []byte)

	partialLines map[slog.Level][]byte // unterminated lines of standard output and standard error
	crashMessage string                // the last line that looks like a crash message

	exception string // the last line that reports an exception
	report    errorReport
	failed    bool // see MarkFailed
}

// NewLog returns the log of one request. rate is shared by all requests to the function.
func NewLog(out *slog.Logger, rate *LogRate, dropped *atomic.Int64) *Log {
	return &Log{
		out:            out,
		rate:           rate,
		remainingBytes: maxLogBytesPerRequest,
		Dropped:        dropped,
		partialLines:   map[slog.Level][]byte{},
	}
}

// Tag sets the request ID that is attached to each log line. If keep is not nil, it also receives each line.
func (l *Log) Tag(request string, keep func(Line)) { l.requestID, l.onLine = request, keep }

// Mute discards all further lines.
func (l *Log) Mute() { l.out, l.onLine = slog.New(slog.DiscardHandler), nil }

// Renew resets the limit that applies per request, for a guest that handles many events in one call.
func (l *Log) Renew() {
	l.remainingBytes = maxLogBytesPerRequest
	l.reportDropped()
}

// Enabled reports whether messages of a level are logged. The callback passed to Tag receives INFO and above,
// regardless of the node's log level.
func (l *Log) Enabled(level slog.Level) bool {
	return (l.onLine != nil && level >= slog.LevelInfo) || l.out.Enabled(context.Background(), level)
}

// Line logs one message of the guest.
func (l *Log) Line(level slog.Level, msg []byte) {
	text := sanitizeLogLine(msg)
	if l.Secrets != nil {
		text = l.Secrets.Replace(text)
		text = strings.ToValidUTF8(text[:min(len(text), maxLogLineBytes)], "") // a name may be longer than its value
	}
	if l.Translate != nil {
		text = l.Translate(text)
	}
	if strings.HasPrefix(text, "panic: ") || strings.HasPrefix(text, "fatal error: ") || strings.Contains(text, "panicked at") {
		l.crashMessage = text
	}
	l.recordException(text)
	if text == "" || !l.Enabled(level) {
		return
	}
	now := time.Now()
	if len(text) > l.remainingBytes || !l.rate.allow(now, text) {
		l.Dropped.Add(int64(len(text)))
		l.rate.droppedLines.Add(1)
		return
	}
	l.remainingBytes -= len(text)
	if l.Prefix != "" && !strings.HasPrefix(text, "Uncaught (") {
		text = l.Prefix + text
	}
	l.write(now, level, text)
}

func (l *Log) write(now time.Time, level slog.Level, text string) {
	switch {
	case l.requestID == "":
		l.out.Log(context.Background(), level, "guest", "line", text)
	case l.Trace == "":
		l.out.Log(context.Background(), level, "guest", "id", l.requestID, "line", text)
	default:
		l.out.Log(context.Background(), level, "guest", "id", l.requestID, "trace", l.Trace, "line", text)
	}
	if l.onLine != nil && level >= slog.LevelInfo {
		l.onLine(Line{Time: now, Level: level, Request: l.requestID, Text: text, Trace: l.Trace})
	}
}

// reportDropped logs the number of dropped lines, if the rate limit allows it.
func (l *Log) reportDropped() {
	n := l.rate.droppedLines.Swap(0)
	if n == 0 {
		return
	}
	text := fmt.Sprintf("dropped %d lines: the log limits are %d KiB per request and %d KiB per second per function", n, maxLogBytesPerRequest>>10, int(logBytesPerSecond)>>10)
	now := time.Now()
	if !l.rate.allow(now, text) && !l.rate.notices.AllowN(now, 1) {
		l.rate.droppedLines.Add(n)
		return
	}
	l.write(now, slog.LevelWarn, text)
}

// Stream returns a writer for standard output or standard error, which logs whole lines at a level.
func (l *Log) Stream(level slog.Level) *Stream { return &Stream{log: l, level: level} }

// Close flushes unterminated lines and reports dropped lines.
func (l *Log) Close() {
	for level, b := range l.partialLines {
		if len(b) > 0 {
			l.streamLine(level, b)
		}
	}
	clear(l.partialLines)
	l.reportDropped()
}

// Crash returns the guest's crash message, or "".
func (l *Log) Crash() string { return l.crashMessage }

// Stream is one of a guest's output streams.
type Stream struct {
	log   *Log
	level slog.Level
}

// Write logs each complete line. It never fails, so that logging cannot affect the guest.
func (s *Stream) Write(p []byte) (int, error) {
	n := len(p)
	if s.log.Redirect != nil {
		s.log.Redirect(s.level, bytes.ReplaceAll(p, []byte(consoleErrorMark), nil))
		return n, nil
	}
	rest := s.log.partialLines[s.level]
	for len(p) > 0 {
		line, after, whole := bytes.Cut(p, []byte{'\n'})
		if free := maxLogLineBytes - len(rest); free > 0 {
			rest = append(rest, line[:min(len(line), free)]...)
		}
		if whole {
			s.log.streamLine(s.level, rest)
			rest = rest[:0]
		}
		p = after
	}
	s.log.partialLines[s.level] = rest
	return n, nil
}

// streamLine logs a line of a stream. Standard error has the level WARN, except for reports of exceptions and crashes.
func (l *Log) streamLine(level slog.Level, line []byte) {
	if level == slog.LevelWarn {
		level = l.report.level(line)
	}
	l.Line(level, line)
}

// ansiColorPattern matches the ANSI sequences that many request loggers print even without a terminal.
var ansiColorPattern = regexp.MustCompile(`\x1b\[[0-9;]*m`)

// sanitizeLogLine truncates a line, removes color codes and replaces other control characters, which could corrupt a
// terminal or forge log lines.
func sanitizeLogLine(b []byte) string {
	b = bytes.TrimRight(b[:min(len(b), maxLogLineBytes)], "\r\n")

	printableASCII := true
	for _, c := range b {
		if (c < 0x20 && c != '\t') || c >= 0x7f {
			printableASCII = false
			break
		}
	}
	if printableASCII {
		return string(b)
	}

	return strings.Map(func(r rune) rune {
		lowControl := r < 0x20 && r != '\t'
		highControl := r >= 0x7f && r < 0xa0 // DEL and the C1 controls
		reordersText := unicode.Is(unicode.Bidi_Control, r)
		if lowControl || highControl || reordersText || r == utf8.RuneError {
			return '·'
		}
		return r
	}, string(ansiColorPattern.ReplaceAll(b, nil)))
}
