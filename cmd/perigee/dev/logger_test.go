package dev

import (
	"log/slog"
	"strings"
	"testing"
)

func TestNodeLogOmitsOnlyOutputThatSessionPrints(t *testing.T) {
	var out strings.Builder
	d := &session{}
	d.logPrinters.Store(&[]*functionProxy{{functionName: "web"}, {functionName: "shop"}})
	logger := slog.New(nodeLogHandler{Handler: slog.NewTextHandler(&out, nil), isPrinted: d.printsOutputOf})
	logger.With("function", "shop").With("revision", "1").Error("guest", "line", "twice")
	logger.With("function", "shop").Error("once")
	logger.With("function", "auth").Error("guest", "line", "once")
	if got := out.String(); strings.Contains(got, "twice") || strings.Count(got, "once") != 2 {
		t.Error(got)
	}
}
