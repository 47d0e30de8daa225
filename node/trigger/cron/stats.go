package cron

import (
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/schedule"
)

// Stats describes a schedule that this node runs.
type Stats struct {
	Function, Cron, Path string
	Succeeded, Failed    uint64    // attempts since this node took over the schedule
	LastRun              time.Time // when the last attempt with a result began, on any node; zero = never
	LastFailed           bool
}

// Stats returns the schedules of the functions whose primary is this node.
func (r *Runner) Stats() (out []Stats) {
	r.statsMu.Lock()
	defer r.statsMu.Unlock()
	for s := range r.stats {
		out = append(out, *s)
	}
	return out
}

// trackStats adds a schedule to Stats until the returned function is called.
func (r *Runner) trackStats(j scheduledJob) (s *Stats, stop func()) {
	s = &Stats{Function: j.function, Cron: j.trigger.Cron, Path: j.trigger.Where()}
	r.statsMu.Lock()
	defer r.statsMu.Unlock()
	if r.stats == nil {
		r.stats = map[*Stats]bool{}
	}
	r.stats[s] = true
	return s, func() {
		r.statsMu.Lock()
		defer r.statsMu.Unlock()
		delete(r.stats, s)
	}
}

// updateStats notes the latest stored run, which may be nil. It counts the run if it began after since.
func (r *Runner) updateStats(s *Stats, run *schedule.Run, since time.Time) {
	r.statsMu.Lock()
	defer r.statsMu.Unlock()
	if run == nil || run.Status == 0 || run.Began.Equal(s.LastRun) {
		return
	}
	s.LastRun, s.LastFailed = run.Began, run.Status/100 != 2
	switch {
	case run.Began.Before(since):
	case s.LastFailed:
		s.Failed++
	default:
		s.Succeeded++
	}
}
