package runtime

import (
	"fmt"
	"time"
)

// residentWatch ends a resident instance that is stuck. It belongs to the supervisor's goroutine.
type residentWatch struct {
	resident *resident

	neglectedSince time.Time     // identifies the period that blocked belongs to
	blocked        time.Duration // the part of that period in which the guest was found waiting for something else
}

// killIfStuck ends a guest that has computed without a pause, or has taken none of the waiting events, for limits.timeout. It
// reports whether either is going on, and is then called again after interval. A guest that works through a long queue is slow,
// but not stuck.
//
// In a patient revision, cpuLimit counts the computation, so that only the time in which the guest blocks is left to count.
func (w *residentWatch) killIfStuck(interval time.Duration) (working bool) {
	s := w.resident
	since, neglects := s.mailbox.Waiting()
	neglects = neglects && s.object == nil // its input gate may hold the events back
	if last := time.Unix(0, s.lastEvent.Load()); last.After(since) {
		since = last
	}
	runningSince := s.runningSince.Load()
	working = neglects || runningSince != 0
	var elapsed time.Duration
	switch {
	case s.rev.spec.Patient && !neglects:
	case s.rev.spec.Patient:
		if !since.Equal(w.neglectedSince) {
			w.neglectedSince, w.blocked = since, 0
		} else if runningSince == 0 {
			w.blocked += interval
		}
		elapsed = w.blocked
	case runningSince != 0 && (!neglects || runningSince < since.UnixNano()):
		elapsed = time.Since(time.Unix(0, runningSince))
	case neglects:
		elapsed = time.Since(since)
	}
	if s.rev.timeout > 0 && elapsed > s.rev.timeout {
		s.kill(&GuestError{Kind: GuestDeadline, Detail: fmt.Sprintf("busy with one event for %v", elapsed.Round(time.Millisecond))})
	}
	return working
}
