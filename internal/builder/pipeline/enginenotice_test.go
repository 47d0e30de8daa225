package pipeline

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestUserIsToldOnceThatInterpreterIsStillCompiling(t *testing.T) {
	engineCompileAnnounced.Store(false)
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			wait   time.Duration
			notice bool
		}{{time.Second, false}, {time.Minute, true}, {time.Minute, false}} {
			var out strings.Builder
			stop := ReportCompileProgress(&out, true)
			time.Sleep(tt.wait)
			stop()
			if strings.Contains(out.String(), "language engine") != tt.notice || strings.Contains(out.String(), "after 55 s") != (tt.wait == time.Minute) {
				t.Errorf("after %v: got %q, want a notice: %v", tt.wait, out.String(), tt.notice)
			}
		}
	})
}
