//go:build linux && amd64

package wear

import (
	"flag"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/test/clockoffset"
	"github.com/perigee-edge/perigee/internal/test/clustertest"
)

// The watchdog replaces the timer of -timeout, which skipped time would fire. It is nil without a timeout.
var (
	watchdog         *time.Timer
	watchdogDeadline time.Time
)

func TestMain(m *testing.M) {
	runtime.MemProfileRate = heapSampleBytes

	flag.Parse()
	timeoutFlag := flag.Lookup("test.timeout").Value.(flag.Getter)
	if timeout := timeoutFlag.Get().(time.Duration); timeout > 0 {
		_ = timeoutFlag.Set("0") // a valid duration
		watchdogDeadline = time.Now().Add(timeout)
		watchdog = time.AfterFunc(timeout, func() {
			debug.SetTraceback("all")
			panic("test timed out after " + timeout.String())
		})
	}
	clustertest.Main(m)
}

func skipTime(t *testing.T, d time.Duration) {
	if watchdog != nil {
		watchdog.Stop()
		watchdogDeadline = watchdogDeadline.Add(d)
		defer func() { watchdog.Reset(time.Until(watchdogDeadline)) }()
	}
	if err := clockoffset.Skip(d); err != nil {
		t.Skipf("needs kernel support: %v", err)
	}
}
