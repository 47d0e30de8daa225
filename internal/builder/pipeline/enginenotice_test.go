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
			stop := AnnounceEngineCompile(&out)
			time.Sleep(tt.wait)
			stop()
			if (out.Len() > 0) != tt.notice {
				t.Errorf("after %v: got %q, want a notice: %v", tt.wait, out.String(), tt.notice)
			}
		}
	})
}
