package pipeline

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestUserIsToldOnceThatInterpreterIsStillCompiling(t *testing.T) {
	engineCompileAnnounced.Store(false)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	cache, err := CodeCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			wait              time.Duration
			compiling, notice bool
		}{{time.Minute, false, false}, {time.Second, true, false}, {time.Minute, true, true}, {time.Minute, true, false}} {
			if tt.compiling {
				if err := os.MkdirAll(filepath.Join(cache, "admit-1"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			var out strings.Builder
			stop := ReportCompileProgress(&out, true)
			time.Sleep(tt.wait)
			stop()
			if strings.Contains(out.String(), "language engine") != tt.notice || strings.Count(out.String(), "\n") != int(tt.wait/time.Minute) {
				t.Errorf("after %v: got %q, want a notice: %v", tt.wait, out.String(), tt.notice)
			}
		}
	})
}
