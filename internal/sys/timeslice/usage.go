package timeslice

import "time"

// period is how long usage is measured for. A change shows in full within two periods.
const period = 3 * time.Second

// Usage describes the last few seconds.
type Usage struct {
	Contention float64                  // the fraction of the time in which a computation waited for a CPU
	ByFunction map[string]time.Duration // CPU time; must not be modified
}

// meter measures the current period.
type meter struct {
	began          time.Time
	contended      time.Duration
	contendedSince time.Time // zero while nothing waits
	last           Usage
}

// Usage returns the usage of the last complete period.
func (s *Scheduler) Usage() Usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.measureLocked(time.Now())
	return s.meter.last
}

// measureLocked must be called after the queue has changed. It also ends the period when that is due.
func (s *Scheduler) measureLocked(now time.Time) {
	m := &s.meter
	if !m.contendedSince.IsZero() {
		m.contended += now.Sub(m.contendedSince)
	}
	m.contendedSince = time.Time{}
	if len(s.queued) > 0 {
		m.contendedSince = now
	}
	elapsed := now.Sub(m.began)
	if elapsed < period {
		return
	}
	m.last = Usage{Contention: m.contended.Seconds() / elapsed.Seconds(), ByFunction: map[string]time.Duration{}}
	m.began, m.contended = now, 0
	for key, a := range s.accounts {
		if a.used > 0 {
			m.last.ByFunction[key.function] += a.used
			a.used = 0
		} else if a.running == 0 && len(a.waiting) == 0 {
			delete(s.accounts, key)
		}
	}
}
