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
	"unicode/utf8"

	"golang.org/x/time/rate"
)

// Limits on guest logging. Each function has its own rate limit, so a noisy function cannot suppress the logs of
// others.
const (
	maxLogLine    = 4 << 10  // bytes; longer lines are cut
	maxLogRequest = 64 << 10 // bytes per request
	logRate       = rate.Limit(256 << 10)
	logBurst      = 1 << 20
)

// LogRate limits the log bytes per second of all requests to a function and counts dropped lines. It is safe for
// concurrent use.
type LogRate struct {
	limit *rate.Limiter
	lost  atomic.Int64 // dropped lines that have not been reported yet
}

// NewLogRate returns a log rate limiter for one function.
func NewLogRate() *LogRate { return &LogRate{limit: rate.NewLimiter(logRate, logBurst)} }

// RequestID is the header that passes the request ID from the gateway to the guest.
const RequestID = "Perigee-Request-Id"

// Line is a line of guest output, sanitized for display in a terminal.
type Line struct {
	Time    time.Time
	Level   slog.Level
	Request string // request ID, or "" during startup
	Text    string
}

// Log collects a guest's output during one request. Lines over the limits are counted and dropped.
type Log struct {
	out     *slog.Logger
	rate    *LogRate
	request string
	keep    func(Line) // may be nil
	left    int
	Dropped *atomic.Int64 // counter of dropped bytes, shared with the caller

	Translate func(string) string // rewrites each line, for example with a source map; may be nil

	partial map[slog.Level][]byte // unfinished lines of the two streams
	last    string                // the last line that looks like a crash message

	exception string // see noteException
}

// NewLog returns the log of one request. rate is shared by all requests to the function.
func NewLog(out *slog.Logger, rate *LogRate, dropped *atomic.Int64) *Log {
	return &Log{out: out, rate: rate, left: maxLogRequest, Dropped: dropped, partial: map[slog.Level][]byte{}}
}

// Tag gives the lines the request's id, and also hands them to keep unless it is nil.
func (l *Log) Tag(request string, keep func(Line)) { l.request, l.keep = request, keep }

// Enabled reports whether messages of a level are logged. The callback passed to Tag receives INFO and above,
// regardless of the node's log level.
func (l *Log) Enabled(level slog.Level) bool {
	return l.keep != nil && level >= slog.LevelInfo || l.out.Enabled(context.Background(), level)
}

// Line logs one message of the guest.
func (l *Log) Line(level slog.Level, msg []byte) {
	text := printableText(msg)
	if l.Translate != nil {
		text = l.Translate(text)
	}
	if strings.HasPrefix(text, "panic: ") || strings.HasPrefix(text, "fatal error: ") || strings.Contains(text, "panicked at") {
		l.last = text
	}
	l.noteException(text)
	if text == "" || !l.Enabled(level) {
		return
	}
	now := time.Now()
	if len(text) > l.left || !l.rate.limit.AllowN(now, len(text)) {
		l.Dropped.Add(int64(len(text)))
		l.rate.lost.Add(1)
		return
	}
	l.left -= len(text)
	l.write(now, level, text)
}

func (l *Log) write(now time.Time, level slog.Level, text string) {
	if l.request == "" {
		l.out.Log(context.Background(), level, "guest", "line", text)
	} else {
		l.out.Log(context.Background(), level, "guest", "id", l.request, "line", text)
	}
	if l.keep != nil && level >= slog.LevelInfo {
		l.keep(Line{Time: now, Level: level, Request: l.request, Text: text})
	}
}

// reportDropped logs the number of dropped lines, if the rate limit allows it.
func (l *Log) reportDropped() {
	n := l.rate.lost.Swap(0)
	if n == 0 {
		return
	}
	text := fmt.Sprintf("dropped %d lines: the log limits are %d KiB per request and %d KiB per second per function", n, maxLogRequest>>10, int(logRate)>>10)
	now := time.Now()
	if !l.rate.limit.AllowN(now, len(text)) {
		l.rate.lost.Add(n)
		return
	}
	l.write(now, slog.LevelWarn, text)
}

// Stream returns a writer for standard output or standard error, which logs whole lines at a level.
func (l *Log) Stream(level slog.Level) *Stream { return &Stream{log: l, level: level} }

// Close flushes unterminated lines and reports dropped lines.
func (l *Log) Close() {
	for level, b := range l.partial {
		if len(b) > 0 {
			l.Line(level, b)
		}
	}
	clear(l.partial)
	l.reportDropped()
}

// Crash returns the guest's crash message, or "".
func (l *Log) Crash() string { return l.last }

// Stream is one of a guest's output streams.
type Stream struct {
	log   *Log
	level slog.Level
}

// Write logs each complete line. It never fails, so that logging cannot affect the guest.
func (s *Stream) Write(p []byte) (int, error) {
	n := len(p)
	rest := s.log.partial[s.level]
	for len(p) > 0 {
		line, after, whole := bytes.Cut(p, []byte{'\n'})
		if free := maxLogLine - len(rest); free > 0 {
			rest = append(rest, line[:min(len(line), free)]...)
		}
		if whole {
			s.log.Line(s.level, rest)
			rest = rest[:0]
		}
		p = after
	}
	s.log.partial[s.level] = rest
	return n, nil
}

// colorCode matches the ANSI sequences that many request loggers print even without a terminal.
var colorCode = regexp.MustCompile(`\x1b\[[0-9;]*m`)

// printableText truncates a line, removes color codes and replaces other control characters, which could corrupt a
// terminal or forge log lines.
func printableText(b []byte) string {
	b = bytes.TrimRight(b[:min(len(b), maxLogLine)], "\r\n")
	clean := true
	for _, c := range b {
		if (c < 0x20 && c != '\t') || c >= 0x7f {
			clean = false
			break
		}
	}
	if clean {
		return string(b)
	}
	return strings.Map(func(r rune) rune {
		if (r < 0x20 && r != '\t') || (r >= 0x7f && r < 0xa0) || r == utf8.RuneError {
			return '·'
		}
		return r
	}, string(colorCode.ReplaceAll(b, nil)))
}
