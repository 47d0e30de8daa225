// Package cron runs functions on a schedule. Package schedule decides which run is due; this package records the
// run and sends its request.
//
// The primary node of a function's state runs its schedules. Each slot is claimed by a conditional write of a
// key named after the slot, and holds a lease that it renews while it runs. A run that cannot renew its lease is canceled
// before another node may repeat it. Both nodes measure the lease in elapsed time. Run owns all goroutines.
package cron

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/schedule"
	"github.com/perigee-edge/perigee/node/trigger"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
)

// Config holds the dependencies of a Runner.
type Config struct {
	trigger.Config

	Bucket func(function, name string) kv.Bucket // see kv.Service.Bucket
	Serve  trigger.Serve
}

// Runner runs the schedules that are assigned to this node. Its methods are safe for concurrent use.
type Runner struct {
	cfg      Config
	log      *slog.Logger
	runStore runStore
	led      group.LedTracker // used only by Run

	statsMu sync.Mutex // guards stats and its elements
	stats   map[*Stats]bool
}

// New returns a Runner. It starts nothing.
func New(c Config) *Runner {
	return &Runner{
		cfg:      c,
		log:      cmp.Or(c.Logger, slog.Default()),
		runStore: runStore{c.Bucket},
		led:      group.LedTracker{Self: c.Self, Led: c.Led},
	}
}

const (
	retryInterval        = 5 * time.Second // delay before retrying after an error
	runRecordSaveTimeout = 5 * time.Second
	maxSchedulerSleep    = time.Minute // limits each sleep, because the clock may be adjusted or the machine suspended

	// The record that claims a scheduled run is written this long before the run is due, because many runs can coincide
	// and each write waits for the disk.
	runClaimLeadTime = time.Second

	// A run is canceled this long after it sent its last successful renewal. The rest of the lease is for the
	// cancellation to reach the function.
	cancelAfter = schedule.Lease - 5*time.Second

	// maxClockDifference is how far the nodes' clocks may differ. A run that is recorded for a later time than that was
	// started by a wrong clock.
	maxClockDifference = 2 * time.Minute
)

// scheduledJob is a schedule that this node runs.
type scheduledJob struct {
	function string
	trigger  trigger.Trigger
}

// Run runs the schedules of the functions whose primary is this node, until ctx is canceled.
func (r *Runner) Run(ctx context.Context) error {
	trigger.Follow(ctx, r.cfg.Watch(ctx), r.assignedJobs, func(following context.Context, j scheduledJob, _ bool) { r.runSchedule(following, ctx, j) })
	return nil
}

// assignedJobs returns the active schedules of the functions whose primary is this node.
func (r *Runner) assignedJobs() map[scheduledJob]bool {
	out := map[scheduledJob]bool{}
	if r.cfg.Resting() {
		return out
	}
	v := r.cfg.View()
	for _, name := range r.led.Functions(v) {
		for _, t := range r.cfg.Triggers(name).Active() {
			if t.Cron != "" {
				out[scheduledJob{name, t}] = true
			}
		}
	}
	return out
}

// nextStep decides when a schedule runs next. If the schedule was removed and added again, or paused and resumed, the
// runs missed in between are not caught up. started is when this node took the schedule over.
func (r *Runner) nextStep(j scheduledJob, s *schedule.Schedule, last *schedule.Run, started, now time.Time) schedule.Step {
	triggers := r.cfg.Triggers(j.function)
	since, added := triggers.DeployedSince(j.trigger)

	// Unless the trigger is known to have been added, it may be older than since.
	if resumed := triggers.ResumedAt(j.trigger); !resumed.IsZero() && (!added || resumed.After(since)) {
		since, added = resumed, true
	}
	if since.After(now) { // a clock was ahead at the deploy or the resumption
		since = now.Add(-now.Sub(started)) // the same as started, unless the clock has been corrected since
	}

	predatesTrigger := added && last != nil && last.Slot.Before(since)
	if predatesTrigger && !holdsLease(last, now) {
		last = nil
	}
	return s.Step(last, since, now)
}

func holdsLease(run *schedule.Run, now time.Time) bool {
	return run.Ended.IsZero() && now.Sub(run.Seen) < schedule.Lease
}

// leaseWatch measures a lease from the moment at which this node first read its renewal. The recorded time is from
// another clock.
type leaseWatch struct {
	etag string
	at   time.Time
}

// localize returns a stored run, which may be nil, with the time of its last renewal on this node's clock.
func (w *leaseWatch) localize(e *storedRun, now time.Time) *schedule.Run {
	if e == nil || !e.Ended.IsZero() || e.Seen.IsZero() {
		return e.runOrNil()
	}
	if e.etag != w.etag {
		w.etag, w.at = e.etag, now
	}
	run := e.Run
	run.Seen = w.at
	return &run
}

// isFromWrongClock reports whether a run, which may be nil, was recorded for a time that has not come yet. Such a record
// would silence the schedule until then. It is kept if it is this node's clock that is behind.
func (r *Runner) isFromWrongClock(run *schedule.Run, now time.Time) bool {
	if self := r.cfg.View().Observed.Nodes[r.cfg.Self]; self != nil {
		now = now.Add(max(time.Duration(self.ClockOff), 0))
	}
	return run != nil && run.Slot.Sub(now) > maxClockDifference
}

// runSchedule runs one schedule until ctx is canceled. A run in progress continues until runnerCtx is canceled.
func (r *Runner) runSchedule(ctx, runnerCtx context.Context, j scheduledJob) {
	s, err := schedule.Parse(&j.trigger.Trigger)
	if err != nil { // the node that accepted the deploy may have other time zone data
		r.log.Error("cannot parse schedule; it will not run on this node", "function", j.function, "cron", j.trigger.Cron, "err", err)
		<-ctx.Done() // returning now would restart the job immediately
		return
	}

	// The gateway needs the trigger in order to run only a revision that declares it.
	runnerCtx = trigger.WithDelivery(runnerCtx, &trigger.Delivery{Trigger: j.trigger})
	stats, stopTracking := r.trackStats(j)
	defer stopTracking()

	started := time.Now()
	var last *storedRun
	var lease leaseWatch
	lastErr, lastIsCurrent := "", false
	for ctx.Err() == nil {
		if !lastIsCurrent {
			last, err = r.runStore.latestRun(ctx, j.function, s.ID)
		}
		lastIsCurrent = false

		now := time.Now()
		wakeAt := now.Add(retryInterval)
		if err == nil {
			r.updateStats(stats, last.runOrNil(), started)
			run := lease.localize(last, now)

			// A run with a lease may still be in progress, so its record stays until it ends.
			if r.isFromWrongClock(run, now) && !holdsLease(run, now.Add(runClaimLeadTime)) {
				r.log.Warn("forgetting a scheduled run that a wrong clock has started early", "function", j.function, "slot", run.Slot)
				if err = r.runStore.forget(ctx, j.function, s.ID, last); err == nil {
					continue
				}
			} else if step := r.nextStep(j, s, run, started, now.Add(runClaimLeadTime)); !step.Slot.IsZero() {
				if err = r.claimAndRun(runnerCtx, j.function, s, step.Slot, last); err == nil {
					continue
				}
			} else if step.Wait.IsZero() {
				wakeAt = now.Add(maxSchedulerSleep)
			} else {
				wakeAt = step.Wait.Add(-runClaimLeadTime)

				// After a finished run, another read would only wake the function's replicas: the claim detects a conflict.
				lastIsCurrent = run == nil || !run.Ended.IsZero()
			}
		}

		if err == nil {
			lastErr = ""
		} else if text := err.Error(); text != lastErr && ctx.Err() == nil {
			lastErr = text
			r.log.Warn("cannot start scheduled run; retrying", "function", j.function, "cron", j.trigger.Cron, "err", err)
		}
		trigger.Wait(ctx, nil, min(time.Until(wakeAt), maxSchedulerSleep))
	}
}

// claimAndRun claims the run that is due at scheduledAt, waits until then and performs it. It does nothing if
// another node has claimed the run.
func (r *Runner) claimAndRun(ctx context.Context, function string, s *schedule.Schedule, scheduledAt time.Time, last *storedRun) error {
	now := time.Now()
	e := &storedRun{Run: schedule.Run{Slot: scheduledAt, Node: r.cfg.Self, Began: now, Seen: now, Tries: 1}}

	// A retry replaces the record of the earlier attempt. Without an ETag, the write succeeds only if there is no record.
	if last != nil && last.Slot.Equal(scheduledAt) {
		e.Tries, e.etag = last.Tries+1, last.etag
	}
	if err := r.runStore.write(ctx, function, s.ID, e); errors.Is(err, errRunRecordConflict) {
		return nil
	} else if err != nil {
		return err
	}

	// The request is canceled unless the lease is renewed in time, because another node may then claim the run.
	leased, cancel := context.WithCancel(ctx)
	defer cancel()
	expiry := time.AfterFunc(cancelAfter-time.Since(now), cancel)
	defer expiry.Stop()

	done := make(chan int, 1)
	trigger.Wait(leased, nil, time.Until(scheduledAt))
	e.Began = time.Now()
	go func() { done <- r.sendTriggerRequest(leased, function, s, scheduledAt) }() // the loop below waits for the result

	// Each pass saves the record: first to renew the lease, and finally with the result.
	heartbeat := time.NewTicker(schedule.Lease / 4)
	defer heartbeat.Stop()
	uncanceled := context.WithoutCancel(ctx)
	for finished := false; !finished; {
		select {
		case status := <-done:
			finished = true
			switch status {
			case 0: // interrupted: release the lease for the next primary
				e.Seen = (time.Time{})
				if ctx.Err() == nil {
					r.log.Warn("scheduled run was canceled because it could not renew its lease", "function", function, "slot", scheduledAt)
				}
			case http.StatusServiceUnavailable: // Ended stays zero, so the run can be attempted again
				e.Status, e.Seen = status, time.Now()
			default:
				e.Status, e.Ended = status, time.Now()
			}
		case <-heartbeat.C:
			e.Seen = time.Now()
		}

		sent := time.Now()
		err := r.saveRun(uncanceled, function, s.ID, e)
		if err == nil {
			expiry.Reset(cancelAfter - time.Since(sent))
		}

		// An unrecorded run would be repeated.
		for finished && isRetryableSave(err) && ctx.Err() == nil {
			trigger.Wait(ctx, nil, retryInterval)
			err = r.saveRun(uncanceled, function, s.ID, e)
		}

		if errors.Is(err, errRunRecordConflict) {
			cancel()
			r.log.Warn("scheduled run lost its lease and may be repeated", "function", function, "slot", scheduledAt)
		} else if err != nil {
			r.log.Warn("cannot record scheduled run", "function", function, "slot", scheduledAt, "err", err)
		}
	}

	return r.runStore.prune(ctx, function, s.ID)
}

// isRetryableSave reports whether saveRun has failed for another reason than the loss of the lease.
func isRetryableSave(err error) bool {
	return err != nil && !errors.Is(err, errRunRecordConflict)
}

// saveRun stores the progress of a run, with a timeout so that it cannot block shutdown.
func (r *Runner) saveRun(ctx context.Context, function, id string, e *storedRun) error {
	ctx, cancel := context.WithTimeout(ctx, runRecordSaveTimeout)
	defer cancel()
	return r.runStore.write(ctx, function, id, e)
}

// sendTriggerRequest calls the function for one scheduled run and returns the response status, or 0 if ctx was
// canceled.
func (r *Runner) sendTriggerRequest(ctx context.Context, function string, s *schedule.Schedule, scheduledAt time.Time) (status int) {
	a, err := trigger.Post(ctx, r.cfg.Serve, function, s.Path, perigee.TriggerCron, schedule.Event(function, s.ID, scheduledAt), nil)
	if err != nil && ctx.Err() == nil {
		r.log.Warn("scheduled run got no response", "function", function, "slot", scheduledAt, "err", err)
	}
	return a.Status
}

// Trigger returns a copy of r with the headers and context of a scheduled run.
func Trigger(r *http.Request, function, scheduleID string, scheduledAt time.Time) *http.Request {
	r = r.Clone(perigee.WithTrigger(r.Context(), perigee.TriggerCron))
	maps.Copy(r.Header, schedule.Event(function, scheduleID, scheduledAt))
	return r
}
