package abi_test

import (
	"io"
	"log/slog"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/perigee-edge/perigee/runtime/abi"
)

func TestExceptionIsExtractedFromGuestLog(t *testing.T) {
	for _, tt := range []struct {
		name      string
		status    int
		phase     abi.Phase
		log, want string
	}{
		{"JavaScript", 500, abi.Requesting, "TypeError: x is null\n    at onError app.ts:1:2\n", "TypeError: x is null"},
		{"error with a cause", 500, abi.Requesting, "Error: checkout failed\n    at pay app.ts:1:2\ncaused by Error: timeout\n", "Error: checkout failed"},
		{"Flask", 500, abi.Requesting, "ERROR in app: Exception on / [GET]\nTraceback (most recent call last):\n    raise KeyError(1)\nKeyError: 1\n", "KeyError: 1"},
		{"recovered Go panic", 500, abi.Requesting, "panic recovered: nil map\n\t/src/runtime/panic.go:7\n", "panic recovered: nil map"},
		{"componentize-js", 500, abi.Requesting, "Error while running request handler: broken\nStack:\n", "Error while running request handler: broken"},
		{"chosen status", 500, abi.Requesting, "GET / 500 3ms\n", ""},
		{"handled exception", 400, abi.Requesting, "SyntaxError: invalid JSON\n", ""},
		{"status of the origin", 500, abi.Responding, "error from the origin\n", ""},
	} {
		x := &abi.Exchange{
			Answer: abi.NewAnswer(httptest.NewRecorder(), "GET", abi.Limits{}), Phase: tt.phase,
			Log: abi.NewLog(slog.New(slog.DiscardHandler), abi.NewLogRate(), &atomic.Int64{}),
		}
		_, _ = io.WriteString(x.Log.Stream(slog.LevelWarn), tt.log)
		if err := x.Answer.SetStatus(tt.status); err != nil {
			t.Fatal(err)
		}
		if got := x.Exception(); got != tt.want {
			t.Errorf("%s: exception %q, want %q", tt.name, got, tt.want)
		}
	}
}
