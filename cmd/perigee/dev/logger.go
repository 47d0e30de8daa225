package dev

import (
	"context"
	"log/slog"
	"slices"
)

// nodeLogHandler leaves a function's output out of the nodes' log if the session prints that output itself.
type nodeLogHandler struct {
	slog.Handler
	isPrinted func(function string) bool
	function  string // the logger's attribute of that name
}

// Handle implements slog.Handler.
func (h nodeLogHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "guest" && h.isPrinted(h.function) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h nodeLogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	if i := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == "function" }); i >= 0 {
		h.function = attrs[i].Value.String()
	}
	h.Handler = h.Handler.WithAttrs(attrs)
	return h
}

// printsOutputOf reports whether streamLogs follows a function. Other functions may be deployed to the same cluster.
func (d *session) printsOutputOf(function string) bool {
	proxies := d.logPrinters.Load()
	return proxies != nil && slices.ContainsFunc(*proxies, func(f *functionProxy) bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.functionName == function
	})
}
