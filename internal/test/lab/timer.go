//go:build linux

package lab

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseTimer is a precise timer for one goroutine. Go's timers can be a millisecond late, which is a tenth of the
// lowest latency between regions.
type preciseTimer struct {
	file *os.File
	fd   int
}

func newPreciseTimer() (*preciseTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create a timerfd: %w", err)
	}
	return &preciseTimer{os.NewFile(uintptr(fd), "timer"), fd}, nil
}

// set schedules the timer to fire after d, replacing any earlier setting.
func (a *preciseTimer) set(d time.Duration) {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(max(d, 1)))}
	_ = unix.TimerfdSettime(a.fd, 0, &spec, nil) // fails only for an invalid time
}

// wait blocks until the timer fires. It returns false if the timer was closed.
func (a *preciseTimer) wait() bool {
	var times [8]byte
	_, err := a.file.Read(times[:])
	return err == nil
}

func (a *preciseTimer) close() { a.file.Close() }
