package objectdb

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// RemovedRetention is how long the objects of a deleted class or function are kept. Declaring the class again in that
	// time restores them.
	RemovedRetention = 30 * 24 * time.Hour
	upkeepTimeout    = 10 * time.Second
)

// startUpkeep keeps the alarms running, and starts a job that makes the namespaces match the manifest if that is necessary.
// It implements group.Kind.Upkeep. It reads only the group's Summary, so it does not disturb an idle group.
func (s *Service) startUpkeep(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	if g.Status().Settings.Uses&store.Objects == 0 && !hasCells(g) {
		return next
	}
	function := group.KeyOf(g).Function
	summary, err := g.Summary()
	if err != nil {
		return next // the replica reports its own faults
	}
	if _, ended := v.Desired.EndedPreviews[function]; ended && v.Desired.Functions[function] == nil && len(summary.Namespaces) == 0 {
		s.endUnusedTerm(g)
		return next
	}
	t, err := s.termOf(g)
	if err != nil || t.isReadOnly() {
		return next
	}
	t.cell.NoteChange()
	for _, n := range summary.Namespaces {
		if s.runsAlarms(function, n) {
			t.alarms.expect(n.NextAlarm)
		}
	}

	declared := s.declarationsOf(v, function)
	ops := declared.changes(summary.Namespaces, now)
	if declared.mayLimitHistory() {
		ops = append(ops, declared.limitChanges(summary.Namespaces)...)
		if s.startTrimming(g, declared, summary.Namespaces) {
			next = now
		}
	}
	if len(ops) == 0 {
		return next // the periodic check of all groups is soon enough for RemovedRetention
	}
	s.groups.StartJob("object upkeep", g.Name(), func(job context.Context) {
		ctx, cancel := context.WithTimeout(job, upkeepTimeout)
		defer cancel()
		if err := t.propose(ctx, ops...); err != nil && job.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			s.cfg.Logger.Warn("cannot update the namespaces of objects; retrying", "function", g.Name(), "err", err)
		}
	})
	return now // check again on the next pass whether the job succeeded
}

// endUnusedTerm ends the goroutine of a group's term, unless an object is open. The next use starts another one.
func (s *Service) endUnusedTerm(g *replica.Group) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.terms[g]; t != nil && len(t.open) == 0 {
		t.end(errTermEnded)
	}
}

// runsAlarms reports whether the live revision has a class for a namespace. The alarms of any other one wait until it has.
func (s *Service) runsAlarms(function string, n *store.Namespace) bool {
	if s.view == nil {
		return n.Removed.IsZero()
	}
	fn := s.view().Desired.Functions[function]
	return fn != nil && implements(&fn.Live.Manifest, n.Name)
}

// implements reports whether a manifest, which may be nil, has a class or tenants' databases in a namespace.
func implements(m *perigee.Manifest, namespace string) (ok bool) {
	if m != nil {
		_, _, ok = manifest.HistoryOf(m, namespace)
	}
	return ok
}

// declarations is what the cluster's records say about a function's classes.
type declarations struct {
	live, fallback *perigee.Manifest // nil if there is none
	previewEnded   time.Time
	keepAll        bool // see group.Service.MayExpire
}

func (s *Service) declarationsOf(v *perigee.View, function string) declarations {
	d := declarations{previewEnded: v.Desired.EndedPreviews[function], keepAll: !s.groups.MayExpire(v)}
	if fn := v.Desired.Functions[function]; fn != nil {
		d.live, d.fallback = &fn.Live.Manifest, s.groups.Fallback(v, fn)
	}
	return d
}

func (d declarations) inUse(namespace string) bool {
	return implements(d.live, namespace) || implements(d.fallback, namespace)
}

// deleted reports whether the function is gone, or says that a class is. A class that is only absent keeps its objects,
// because a rollback must not delete them. Tenants' databases that are absent expire like other databases, with their catalog.
func (d declarations) deleted(namespace string) bool {
	_, isTenants := perigee.TenantsOfNamespace(namespace)
	return d.live == nil || isTenants || slices.Contains(manifest.DeletedNamespaces(d.live), namespace)
}

// changes returns the operations that make the stored namespaces match the declarations.
func (d declarations) changes(stored []*store.Namespace, now time.Time) (ops []store.Op) {
	for _, n := range stored {
		var kind store.OpKind
		switch retired := !n.Removed.IsZero(); {
		case d.inUse(n.Name) && retired:
			kind = store.OpDeclareNamespace
		case d.inUse(n.Name), d.keepAll:
		case n.Created.Before(d.previewEnded), retired && now.Sub(n.Removed) > RemovedRetention:
			kind = store.OpDropNamespace
		case !retired && d.deleted(n.Name):
			kind = store.OpRetireNamespace
		}
		if kind != 0 {
			ops = append(ops, store.Op{Kind: kind, Bucket: n.Name})
		}
	}
	return ops
}

// expire also drops the cached pages of a function none of whose cells is led here.
func (s *Service) expire(now time.Time) {
	v := s.view()
	s.pool.Expire(now, func(function string) bool {
		return slices.ContainsFunc(group.Cells(v, function), func(c group.Cell) bool {
			g := s.groups.CellReplica(v, c.Key)
			return g != nil && g.Status().IsLeader
		})
	})
}
