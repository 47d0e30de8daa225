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

// progressInterval is the time between two reports of a long compilation.
const progressInterval = 5 * time.Second

// ReportCompileProgress shows how long the user has been waiting. If mayCompileEngine is set, it also explains the first long
// wait for the compiler. It does not write to w after stop has returned.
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
		start, notice, tick := time.Now(), time.Tick(engineCompileNoticeDelay), time.Tick(progressInterval)
		for {
			select {
			case <-quit:
				return
			case <-notice:
				if mayCompileEngine && isCompilerRunning() && !engineCompileAnnounced.Swap(true) {
					fmt.Fprintln(w, clearLine+"compiling the language engine, which happens once on each machine and takes 10 to 25 seconds")
				}
			case <-tick:
				fmt.Fprintf(w, "%sstill compiling or starting, after %.0f s\n", clearLine, time.Since(start).Seconds())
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
