package upload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup"
)

const (
	// quickPeriods is the number of full copies, with their segments, that each audit of a stream covers.
	quickPeriods = 4
	// longWalkSweeps is the number of sweeps between two audits of a longer history, which can have millions of segments.
	longWalkSweeps = 24
)

// auditor compares the bucket with what the writer of a stream has saved: after each full copy, hourly and on request. It has its
// own goroutine, so that uploads never wait for listings.
type auditor struct {
	d      *destination
	wake   chan struct{}
	repair chan struct{} // tells the writer to read its head again, and to call isDamaged
	state  progress      // is behind while audits fail

	mu        sync.Mutex // guards the fields below
	saved     place
	audited   string // the ID of the copy in the last audit
	damage    error  // the result of that audit
	damagedAt time.Time
	from      time.Time // the start of the restorable period

	// Only run uses the remaining fields.
	repairs int   // the audits in a row that found damage
	walk    place // the oldest intact period so far; it has no head once the start is known
	steps   int
	walked  time.Time
}

func (d *destination) newAuditor() *auditor {
	return &auditor{d: d, wake: make(chan struct{}, 1), repair: make(chan struct{}, 1)}
}

// observe takes the writer's newest segment.
func (a *auditor) observe(saved place) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.saved = saved
	signal(a.wake)
}

// isDamaged reports whether the stream needs a new copy in place of that of head.
func (a *auditor) isDamaged(head *backup.Segment) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.damage != nil && a.audited == head.Copy.ID
}

func (a *auditor) awaitsRepair() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.damage != nil
}

func (a *auditor) run(ctx context.Context) {
	for ctx.Err() == nil {
		if _, due := a.next(); due || a.walk.head != nil {
			a.d.retryAudit(ctx, &a.state, a.step)
		} else {
			awaitSignal(ctx, a.wake)
		}
		if a.repairs > 1 { // the service damages new copies too
			backoff.Sleep(ctx, backoff.After(a.repairs, a.d.cfg.Interval, sweepIntervals*a.d.cfg.Interval))
		}
	}
}

// next returns what to audit. A stream without a tally is about to get a new copy.
func (a *auditor) next() (p place, due bool) {
	requested := !a.state.isChecked(a.d.requestedAudit())
	a.mu.Lock()
	defer a.mu.Unlock()
	head := a.saved.head
	return a.saved, head != nil && head.HasTally() && (head.Copy.ID != a.audited || (requested && a.damage == nil))
}

func (a *auditor) step(ctx context.Context) error {
	p, due := a.next()
	if !due {
		return a.walkBack(ctx, 1)
	}
	began := time.Now()
	err := p.stream.Audit(ctx, p.head)
	if isDamage(err) {
		a.d.log.Warn("the continuous backup is damaged; uploading a new copy", "err", err)
		a.repairs, a.walk, a.steps = a.repairs+1, place{}, 0
		a.conclude(p, err)
		signal(a.repair)
		return nil
	} else if err != nil {
		return err
	}
	mayHaveGap := p.head.Copy.ID != a.audited && !p.head.Copy.Continues
	if a.steps < quickPeriods || mayHaveGap || time.Since(a.walked) > longWalkSweeps*sweepIntervals*a.d.cfg.Interval {
		a.walk, a.steps, a.walked = p, 0, began
		if err := a.walkBack(ctx, quickPeriods); err != nil {
			return err
		}
	}
	a.repairs = 0
	a.conclude(p, nil)
	a.state.setChecked(began)
	return nil
}

func (a *auditor) conclude(p place, damage error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if damage != nil && a.damage == nil {
		a.damagedAt = time.Now()
	}
	if damage != nil {
		a.from = time.Time{}
	}
	a.audited, a.damage = p.head.Copy.ID, damage
}

// walkBack looks for the start of the restorable period, by up to a number of copies.
func (a *auditor) walkBack(ctx context.Context, limit int) error {
	for ; limit > 0 && a.walk.head != nil; limit-- {
		from, before, err := a.walk.stream.Earlier(ctx, a.walk.head)
		if err != nil {
			return err
		}
		a.walk.head, a.steps = before, a.steps+1
		a.mu.Lock()
		if before == nil || a.from.IsZero() || from.Before(a.from) {
			a.from = from
		}
		a.mu.Unlock()
	}
	return nil
}

// amend adds the results to the progress of the stream. since is as for Service.ReportSince.
func (a *auditor) amend(p admin.BackupProgress, since time.Time) admin.BackupProgress {
	p = a.state.amend(p, since)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.damage != nil {
		p.Complete, p.Lag = false, max(p.Lag, ageOf(a.damagedAt))
		p.Error = fmt.Sprintf("%v; %s", a.damage, cmp.Or(p.Error, "a new copy is being uploaded"))
	}
	if p.Complete && !a.from.IsZero() { // older times may expire at any moment
		p.RestorableFrom = clustertime.Later(a.from, time.Now().Add(-a.d.settings.Retention)).UTC().Truncate(time.Millisecond)
	}
	return p
}

func isDamage(err error) bool { return errors.As(err, new(*backup.DamageError)) }

func awaitSignal(ctx context.Context, c <-chan struct{}) {
	select {
	case <-c:
	case <-ctx.Done():
	}
}

// requestAudit audits everything whose last audit began before a time.
func (d *destination) requestAudit(since time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.auditSince = clustertime.Later(d.auditSince, since)
	signal(d.siteWake)
	signal(d.records.audit.wake)
	for _, u := range d.groups {
		signal(u.audit.wake)
	}
}

func (d *destination) requestedAudit() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.auditSince
}

// retryAudit is like retry. A backup that cannot be listed counts as behind, because it may be gone.
func (d *destination) retryAudit(ctx context.Context, p *progress, audit func(context.Context) error) {
	d.retry(ctx, p, func(ctx context.Context) error {
		if err := d.audits.Acquire(ctx, 1); err != nil {
			return err
		}
		defer d.audits.Release(1)
		if err := audit(ctx); err != nil {
			p.changed(time.Now())
			return fmt.Errorf("check the bucket: %w", err)
		}
		p.savedUntil(time.Time{})
		return nil
	})
}

// runAudits requests the hourly audits, and makes those of the objects outside the streams.
func (d *destination) runAudits(ctx context.Context) {
	hourly := time.NewTicker(sweepIntervals * d.cfg.Interval)
	defer hourly.Stop()
	for {
		select {
		case <-hourly.C:
			d.requestAudit(time.Now())
		case <-d.siteWake:
			d.retryAudit(ctx, &d.siteState, d.auditSite)
		case <-ctx.Done():
			return
		}
	}
}

func (d *destination) auditSite(ctx context.Context) error {
	since, began := d.requestedAudit(), time.Now()
	if !d.siteState.isChecked(since) {
		if err := d.initSite(ctx); err != nil {
			return err
		}
		d.siteState.setChecked(began)
	}
	return d.files.audit(ctx, since)
}
