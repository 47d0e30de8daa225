package objectmove

import (
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// upkeepPause separates two looks for work, so that the steps of many moves share their commands.
	upkeepPause = 250 * time.Millisecond
	// pollPause separates two steps of a job that has to wait.
	pollPause = time.Second
	// maxRetryPause is the pause of a job that has failed for minutes.
	maxRetryPause = 5 * time.Second
	// warnAfter is how long a job must have failed to be reported. That is longer than an election.
	warnAfter = 10 * time.Second
)

// Run finishes the moves that the cell's rows describe, forgets empty objects and reconciles, until the term ends. It does
// not read the database of an idle cell.
func (c *Cell) Run() {
	defer c.jobs.work.Wait()
	for {
		_, applied := c.cfg.Group.Progress()
		c.examined.Store(applied)
		if err := c.cfg.Group.View(c.startJobs); err != nil { // the replica reports its own faults
			c.wake()
		}
		if !backoff.Sleep(c.ctx, upkeepPause) {
			return
		}
		select {
		case <-c.changed:
		case <-c.ctx.Done():
			return
		}
	}
}

// NoteChange makes Run look for work if the cell has applied a command since it last did.
func (c *Cell) NoteChange() {
	if _, applied := c.cfg.Group.Progress(); applied != c.examined.Load() {
		c.wake()
	}
}

func (c *Cell) wake() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// startJobs starts separate jobs for each other cell, so that an unreachable one holds up only its own objects.
func (c *Cell) startJobs(tx *store.Tx) error {
	state := tx.Ownership()
	c.seen.Store(&state)
	c.vacant.Store(c.number != 0 && c.cfg.Lifecycle != nil && tx.IsVacant())
	if c.vacant.Load() {
		r := &retirement{Cell: c, idleSince: time.Now()}
		c.startJob("retire", "is empty, but cannot retire until the function's primary is up", r.step)
	}
	if needsReconciliation(state) || c.doubt.Load() {
		c.startJob("reconcile", "cannot reconcile its objects with the other cells; until then none can move, and a restored or promoted cell serves none", c.reconcileStep)
	}
	if !state.AllowsMoves() {
		return nil
	}
	routes, sealed := tx.SealedRoutes()
	c.backlogged.Store(sealed >= maxSealedObjects)
	for _, route := range routes {
		d := &departures{Cell: c, route: route, generation: state.Generation}
		c.startJob(route, fmt.Sprintf("cannot finish moving objects to cell %d; those that have not arrived take no calls", route.Peer), d.step)
	}
	for _, source := range tx.ArrivalSources() {
		c.startJob(source, fmt.Sprintf("cannot finish or cancel moves from cell %d", source), func() (time.Duration, error) { return c.resolveArrivals(source) })
	}
	for range tx.EmptyOwners() {
		c.startJob("forget", "cannot forget empty objects", c.forgetStep)
		break
	}
	return nil
}

// finished is the pause that a job's last step returns.
const finished time.Duration = -1

type jobs struct {
	work sync.WaitGroup

	mu      sync.Mutex // guards running and its values
	running map[any]*job
}

type job struct {
	problem string    // what it means if the job fails
	err     error     // the result of the latest step
	since   time.Time // when the first of the failed steps began
}

// startJob repeats a step until it returns finished, unless a job with the key is running.
func (c *Cell) startJob(key any, problem string, step func() (pause time.Duration, err error)) {
	js := &c.jobs
	js.mu.Lock()
	defer js.mu.Unlock()
	if js.running[key] != nil {
		return
	}
	if js.running == nil {
		js.running = map[any]*job{}
	}
	j := &job{problem: problem}
	js.running[key] = j
	js.work.Go(func() {
		for pause := js.attempt(j, step); pause != finished && backoff.Sleep(c.ctx, pause); {
			pause = js.attempt(j, step)
		}
		js.mu.Lock()
		defer js.mu.Unlock()
		delete(js.running, key)
		c.wake() // more work may have appeared since the last step
	})
}

func (js *jobs) attempt(j *job, step func() (time.Duration, error)) time.Duration {
	began := time.Now()
	pause, err := step()
	js.mu.Lock()
	defer js.mu.Unlock()
	if j.err == nil {
		j.since = began
	}
	j.err = err
	if err != nil {
		return max(pause, pollPause, min(time.Since(j.since)/60, maxRetryPause))
	}
	return pause
}

// Problems describes the work that keeps failing, and recent losses. The subject of each text is the cell. No text names an object.
func (c *Cell) Problems() (texts []string) {
	c.jobs.mu.Lock()
	defer c.jobs.mu.Unlock()
	for _, j := range c.jobs.running {
		if j.err != nil && time.Since(j.since) >= warnAfter {
			texts = append(texts, fmt.Sprintf("%s (%v)", j.problem, j.err))
		}
	}
	if c.backlogged.Load() {
		texts = append(texts, fmt.Sprintf("places no new objects near their users, because %d moves wait for backups or replicas", maxSealedObjects))
	}
	if s := c.seen.Load(); s != nil && s.SetBack > 0 && time.Since(time.UnixMilli(s.SetBackAt)) < time.Hour {
		texts = append(texts, fmt.Sprintf("found at %s that %d of the Durable Objects or tenants may be empty or outdated, because a cell was promoted, reset, restored or reinstated; "+
			"recover them from a set-aside copy with `perigee state export --id` and `perigee state import`, or from a backup with `perigee restore --function`; "+
			"its node's log has examples, and this warning ends after an hour", time.UnixMilli(s.SetBackAt).UTC().Format(time.RFC3339), s.SetBack))
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// take returns the first values of a sequence.
func take[T any](values iter.Seq[T], limit int) (list []T) {
	for v := range values {
		list = append(list, v)
		if len(list) == limit {
			break
		}
	}
	return list
}
