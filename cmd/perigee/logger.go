package main

import (
	"context"
	"io"
	"log/slog"
	"slices"

	"github.com/perigee-edge/perigee/configs"
	"github.com/perigee-edge/perigee/internal/sys/logqueue"
)

// newQueuedLogger returns a logger that never waits for w. The caller calls flush before the process exits.
func newQueuedLogger(w io.Writer, cfg configs.Node) (log *slog.Logger, flush func()) {
	direct := newLogger(w, cfg)
	queue := logqueue.New(w, func(lines int) {
		direct.Error("dropped log lines because the reader of the log is too slow", "lines", lines)
	})
	return slog.New(sheddingHandler{newLogger(queue, cfg).Handler(), queue}), queue.Flush
}

// sheddingHandler drops the output of functions before it fills the queue, which leaves room for the node's own messages.
type sheddingHandler struct {
	slog.Handler
	queue *logqueue.Queue
}

func (h sheddingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return sheddingHandler{h.Handler.WithAttrs(attrs), h.queue}
}

func (h sheddingHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "guest" && h.queue.Shed() {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func newLogger(w io.Writer, cfg configs.Node) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(cfg.LogLevel)); err != nil {
		level = slog.LevelInfo // unreachable: package configs validates the level
	}
	opts := &slog.HandlerOptions{Level: level}
	if cfg.LogFormat == "json" {
		return slog.New(dedupHandler{Handler: slog.NewJSONHandler(w, opts)})
	}
	return slog.New(dedupHandler{Handler: slog.NewTextHandler(w, opts)})
}

// dedupHandler keeps only the last value of each key in a log line. Components add keys to a shared logger, and many
// JSON parsers reject or mishandle duplicates. Keys inside groups are not deduplicated, because Perigee uses no
// groups.
type dedupHandler struct {
	slog.Handler
	attrs []slog.Attr // deduplicated attributes added to every line
}

func (h dedupHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return dedupHandler{h.Handler, mergeAttrs(h.attrs, attrs)}
}

func (h dedupHandler) WithGroup(name string) slog.Handler {
	return h.Handler.WithAttrs(h.attrs).WithGroup(name)
}

func (h dedupHandler) Handle(ctx context.Context, r slog.Record) error {
	attrs := make([]slog.Attr, 0, r.NumAttrs())
	r.Attrs(func(a slog.Attr) bool {
		attrs = append(attrs, a)
		return true
	})
	line := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	line.AddAttrs(mergeAttrs(h.attrs, attrs)...)
	return h.Handler.Handle(ctx, line)
}

// mergeAttrs concatenates old and fresh, keeping the last attribute for each key.
func mergeAttrs(old, fresh []slog.Attr) []slog.Attr {
	all := slices.Concat(old, fresh)
	out := all[:0]
	for i, a := range all {
		if !slices.ContainsFunc(all[i+1:], func(b slog.Attr) bool { return a.Key == b.Key }) {
			out = append(out, a)
		}
	}
	return out
}
