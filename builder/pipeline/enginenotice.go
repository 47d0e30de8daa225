package pipeline

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/suggest"
)

// engineCompileNoticeDelay is how long the start of a language engine may take before the user is told why.
const engineCompileNoticeDelay = 3 * time.Second

// engineCompileAnnounced limits the notice to one per process. A later wait has another cause.
var engineCompileAnnounced atomic.Bool

// progressDelay is how long any other wait may take before the user is told that it goes on.
const progressDelay = 5 * time.Second

// ReportCompileProgress says once that a long wait goes on. If mayCompileEngine is set, it explains the first long wait for the
// compiler instead. It does not write to w after stop has returned.
func ReportCompileProgress(w io.Writer, mayCompileEngine bool) (stop func()) {
	var clearLine string // a terminal may show a pending step
	if f, ok := suggest.Verbatim(w).(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			clearLine = "\r\x1b[K"
		}
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		notice, isLong := time.Tick(engineCompileNoticeDelay), time.After(progressDelay)
		for {
			select {
			case <-quit:
				return
			case <-notice:
				if mayCompileEngine && isCompilerRunning() && !engineCompileAnnounced.Swap(true) {
					fmt.Fprintln(w, clearLine+"compiling the language engine, which happens once on each machine and takes 10 to 25 seconds")
					return
				}
			case <-isLong:
				fmt.Fprintln(w, clearLine+"still compiling or starting")
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}

// isCompilerRunning looks for the staging directory of a compiler process, which the runtime's package comment describes.
func isCompilerRunning() bool {
	dir, err := CodeCacheDir()
	if err != nil {
		return false
	}
	entries, _ := os.ReadDir(dir) // the runtime reports an unreadable cache
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasPrefix(e.Name(), "admit-") })
}
