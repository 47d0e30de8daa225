package upload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/node/backup"
	"github.com/perigee-edge/perigee/storage/group"
)

const (
	// sweepIntervals times Config.Interval is the time between two sweeps, which is an hour by default.
	sweepIntervals = 3600
	// sweepGrace is the number of sweeps in which other nodes can remove a mark that a node with old records has set.
	sweepGrace = 2
	// prunesPerPeriod limits how often a stream is pruned within the retention period.
	prunesPerPeriod = 24
	// clockIntervals times Config.Interval is long enough for a node that starts to compare its clock with those of its peers.
	clockIntervals = 10
)

// pruner applies the retention period to a stream. It makes no request while nothing can expire.
type pruner struct {
	newCopy chan struct{}
	cancel  context.CancelFunc
}

func (d *destination) startPruner(ctx context.Context, st backup.Stream) *pruner {
	ctx, cancel := context.WithCancel(ctx)
	p, period := &pruner{make(chan struct{}, 1), cancel}, d.settings.Retention
	var next time.Time
	prune := func(ctx context.Context) error {
		cutoff, err := d.cutoff(ctx)
		if err != nil {
			return err
		}
		if err := d.copies.Acquire(ctx, 1); err != nil {
			return err
		}
		defer d.copies.Release(1)
		if err := st.Unmark(ctx); err != nil {
			return err
		}
		if cutoff.IsZero() {
			next = d.settings.PruneFrom.Add(-period)
			return nil
		}
		next, err = st.Prune(ctx, cutoff)
		return err
	}
	d.work.Go(func() {
		for i := 0; i < clockIntervals && !d.cfg.ClockTrusted(); i++ {
			backoff.Sleep(ctx, d.cfg.Interval)
		}
		for d.retry(ctx, new(progress), prune) {
			if next.IsZero() {
				awaitSignal(ctx, p.newCopy)
				next = time.Now()
			}
			backoff.Sleep(ctx, max(0, time.Until(next.Add(period)))+period/prunesPerPeriod)
		}
	})
	return p
}

// stop does nothing if p is nil.
func (p *pruner) stop() {
	if p != nil {
		p.cancel()
	}
}

// schedule notes that the stream has a new full copy.
func (p *pruner) schedule() { signal(p.newCopy) }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// serviceClock has the last reading of the S3 service's time. All streams of a destination share it.
type serviceClock struct {
	mu     sync.Mutex // guards the fields below, and is held during a reading
	time   time.Time
	readAt time.Time
}

// cutoff returns the start of the retention period, or zero while nothing may expire. It takes the earlier of this node's time
// and the service's, so that a clock that is ahead deletes nothing even if the cluster has no other node.
func (d *destination) cutoff(ctx context.Context) (time.Time, error) {
	// A node with an old disk may know neither the present period nor all functions, so its records are compared first.
	for !d.records.progress.report().Complete {
		if !backoff.Sleep(ctx, d.cfg.Interval) {
			return time.Time{}, ctx.Err()
		}
	}
	if d.histories.isForked() || !d.cfg.ClockTrusted() {
		return time.Time{}, nil
	}
	c := &d.clock
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.readAt) > min(time.Minute, d.settings.Retention/prunesPerPeriod) {
		now, err := d.site.Now(ctx, d.cfg.Self)
		if err != nil {
			return time.Time{}, fmt.Errorf("read the time of the S3 service: %w", err)
		}
		c.time, c.readAt = now, time.Now()
	}
	now := slices.MinFunc([]time.Time{time.Now(), c.time}, time.Time.Compare)
	if now.Before(d.settings.PruneFrom) {
		return time.Time{}, nil
	}
	return now.Add(-d.settings.Retention), nil
}

// maintain sweeps the destination periodically, and when the rules of another function exclude it.
func (d *destination) maintain(ctx context.Context) {
	var last time.Time
	var desired *perigee.Desired
	var excluded []string
	for ; ctx.Err() == nil; backoff.Sleep(ctx, d.cfg.Interval) {
		before := excluded
		if v := d.cfg.View(); v.Desired != desired {
			desired, excluded = v.Desired, d.excludedFunctions(v)
		}
		if time.Since(last) > sweepIntervals*d.cfg.Interval || !slices.Equal(before, excluded) {
			d.retry(ctx, new(progress), d.findStranded)
			d.retry(ctx, new(progress), d.sweep)
			last = time.Now()
		}
	}
}

func (d *destination) excludedFunctions(v *perigee.View) (names []string) {
	for _, fn := range v.Desired.ByName() {
		for _, name := range groupsOf(v, fn.Name) {
			if _, ok := allows(v, name, d.settings); !ok {
				names = append(names, name)
			}
		}
	}
	return names
}

// findStranded finds the directories that the hard rules no longer allow.
func (d *destination) findStranded(ctx context.Context) error {
	groups, err := d.site.Groups(ctx)
	if err != nil {
		return err
	}
	stranded := slices.DeleteFunc(d.excludedFunctions(d.cfg.View()), func(name string) bool { return !slices.Contains(groups, name) })
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stranded = stranded
	return nil
}

// sweep lets the directories of removed nodes, functions and revisions expire. Those of a function whose rules now exclude
// this destination expire only if another destination has replaced them.
func (d *destination) sweep(ctx context.Context) error {
	if !seesMajority(d.cfg.View()) {
		return nil
	}
	forks, err := d.histories.list(ctx)
	if err != nil {
		return err
	}
	cutoff, err := d.cutoff(ctx)
	if err != nil || d.histories.isForked() { // a mark would start the period before the choice
		return err
	}
	cutoff = cutoff.Add(-sweepGrace * sweepIntervals * d.cfg.Interval)
	for _, f := range forks {
		if !f.Ended.IsZero() && f.Ended.Before(cutoff) {
			err = errors.Join(err, f.Delete(ctx))
		}
	}
	return errors.Join(err, d.site.Sweep(ctx, d.needs(ctx, d.cfg.View()), cutoff))
}

func (d *destination) needs(ctx context.Context, v *perigee.View) backup.Needs {
	users := map[perigee.Digest][]string{}
	for name, fn := range v.Desired.Functions {
		for _, file := range keptFiles(fn) {
			users[file] = append(users[file], name)
		}
	}
	return backup.Needs{
		Node: func(id perigee.NodeID) bool { return !v.Desired.Revoked[id] },
		Group: func(name string) bool {
			return isInUse(v, group.KeyNamed(name)) && !d.isReplaced(v, name, func(other *destination) bool {
				head, err := other.site.Group(name).Head(ctx)
				return err == nil && head.HasCopy()
			})
		},
		File: func(file perigee.Digest, edition string) bool {
			has := func(d *destination) bool {
				complete, _ := d.site.HasFile(ctx, file, d.sealer.Edition) // false after an error
				return complete
			}
			used := slices.ContainsFunc(users[file], func(name string) bool { return !d.isReplaced(v, name, has) })
			return used && (edition == d.sealer.Edition || !has(d))
		},
	}
}

// isInUse reports whether a group belongs to a deployed function. Without the record of cell 0, any cell might, unless
// that record is missing because the groups of an earlier function with the same name were deleted.
func isInUse(v *perigee.View, key group.Key) bool {
	if v.Desired.Functions[key.Function] == nil {
		return false
	}
	if group.LatestPrimary(v, key.Function) == nil {
		return len(v.Desired.DeletedGroups[key.Function]) == 0
	}

	_, listed := group.FindCell(v, key)
	return listed
}

// isReplaced reports whether a function's rules exclude this destination, and allow another one for which has is true.
func (d *destination) isReplaced(v *perigee.View, function string, has func(*destination) bool) bool {
	_, here := allows(v, function, d.settings)
	return !here && slices.ContainsFunc(d.running(), func(other *destination) bool {
		_, there := allows(v, function, other.settings)
		return there && other.isReady() && has(other)
	})
}

// seesMajority reports whether this node's records are likely to be current.
func seesMajority(v *perigee.View) bool {
	balance := 0
	for id, p := range v.Observed.Nodes {
		switch {
		case v.Desired.Revoked[id]:
		case p.State == perigee.NodeAlive:
			balance++
		default:
			balance--
		}
	}
	return balance > 0
}
