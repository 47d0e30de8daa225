package upload

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/offsite"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	// sweepIntervals times Config.Interval is the time between two sweeps, which is an hour by default.
	sweepIntervals = 3600
	// sweepGrace is the number of sweeps in which other nodes can remove a mark that a node with old records has set.
	sweepGrace = 2
	// prunesPerPeriod limits how often a stream is pruned within the retention period.
	prunesPerPeriod = 24
)

// pruner applies the retention period to a stream. It makes no request while nothing can expire.
type pruner struct{ newCopy chan struct{} }

func (d *destination) startPruner(ctx context.Context, st offsite.Stream) *pruner {
	p, period := &pruner{make(chan struct{}, 1)}, d.settings.Retention
	var next time.Time
	prune := func(ctx context.Context) (err error) {
		if err := d.copies.Acquire(ctx, 1); err != nil {
			return err
		}
		defer d.copies.Release(1)
		if err := st.Unmark(ctx); err != nil {
			return err
		}
		next, err = st.Prune(ctx, time.Now().Add(-period))
		return err
	}
	d.work.Go(func() {
		for d.retry(ctx, new(progress), prune) {
			if next.IsZero() {
				select {
				case <-p.newCopy:
				case <-ctx.Done():
				}
				next = time.Now()
			}
			backoff.Sleep(ctx, max(0, time.Until(next.Add(period)))+period/prunesPerPeriod)
		}
	})
	return p
}

// schedule notes that the stream has a new full copy.
func (p *pruner) schedule() { signal(p.newCopy) }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// maintain audits and sweeps the destination periodically, and when the rules of another function exclude it.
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
			d.retry(ctx, new(progress), d.audit)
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

// audit finds the directories that someone else has deleted, and those that the hard rules no longer allow.
func (d *destination) audit(ctx context.Context) error {
	if err := d.site.Init(ctx); err != nil {
		return err
	}
	files, err := d.site.Files(ctx)
	if err != nil {
		return err
	}
	d.files.recheck(files)
	groups, err := d.site.Groups(ctx)
	if err != nil {
		return err
	}
	for name, u := range d.groupUploaders() {
		if !slices.Contains(groups, name) {
			signal(u.recheck)
		}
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
	v := d.cfg.View()
	if !seesMajority(v) {
		return nil
	}
	users := map[perigee.Digest][]string{}
	for name, fn := range v.Desired.Functions {
		for _, file := range keptFiles(fn) {
			users[file] = append(users[file], name)
		}
	}
	needs := offsite.Needs{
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
	return d.site.Sweep(ctx, needs, time.Now().Add(-d.settings.Retention-sweepGrace*sweepIntervals*d.cfg.Interval))
}

// isInUse reports whether a group belongs to a deployed function. Without the record of cell 0, any cell might.
func isInUse(v *perigee.View, key group.Key) bool {
	_, listed := group.FindCell(v, key)
	return v.Desired.Functions[key.Function] != nil && (listed || group.LatestHome(v, key.Function) == nil)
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
