package objectdb

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/retention"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	// minClassHistoryBytes is the default limit of a class's history in one cell, unless its objects are larger.
	minClassHistoryBytes = 1 << 30
	// trimPauseFactor keeps the search for large histories to a tenth of the time, however many objects there are.
	trimPauseFactor = 9
)

// mayLimitHistory reports whether the live revision's limits apply. A failed rollout could not undo lower ones.
func (d declarations) mayLimitHistory() bool {
	return d.live != nil && d.fallback == nil
}

// limitChanges returns the operations that give the namespaces the history keys of their classes.
func (d declarations) limitChanges(stored []*store.Namespace) (ops []store.Op) {
	have := map[string]store.Limits{}
	for _, n := range stored {
		have[n.Name] = n.History
	}

	var namespaces []string
	for class := range d.live.Objects {
		namespace, _ := manifest.NamespaceOf(d.live, class)
		namespaces = append(namespaces, namespace)
	}
	for name := range d.live.SQL {
		namespaces = append(namespaces, perigee.TenantNamespace(manifest.StoredName(d.live.SQL, name)))
	}
	slices.Sort(namespaces)

	for _, namespace := range namespaces {
		age, size, own := manifest.HistoryOf(d.live, namespace)
		if want := (store.Limits{Age: time.Duration(age), Size: int64(size)}); own && want != have[namespace] {
			ops = append(ops, store.Op{Kind: store.OpLimitHistory, Bucket: store.ClassStore(namespace), Limits: want})
		}
	}
	return ops
}

// totalHistory returns the limit on the sum of a namespace's histories, if it has one.
func (d declarations) totalHistory(n *store.Namespace) (total int64, limited bool) {
	if _, isTenants := manifest.TenantsIn(d.live, n.Name); isTenants { // each has the limit of an ordinary database
		return 0, false
	}

	class, declared := manifest.ClassOf(d.live, n.Name)
	if size := d.live.Objects[class].HistorySize; size != 0 {
		return int64(size), true
	}
	return max(n.Bytes, minClassHistoryBytes), declared
}

// startTrimming starts a job for each namespace whose history exceeds its total limit, and reports whether there is one.
func (s *Service) startTrimming(g *replica.Group, d declarations, stored []*store.Namespace) (exceeded bool) {
	for _, n := range stored {
		total, limited := d.totalHistory(n)
		if !limited || n.HistoryBytes <= total {
			continue
		}

		exceeded = true
		s.groups.StartJob("history of "+n.Name, g.Name(), func(job context.Context) {
			ctx, cancel := context.WithTimeout(job, upkeepTimeout)
			defer cancel()

			began := time.Now()
			err := retention.LimitClass(ctx, s.groups, g, n.Name, total)
			if err != nil && ctx.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
				s.cfg.Logger.Warn("cannot shorten the history of objects; retrying", "function", g.Name(), "err", err)
			}
			backoff.Sleep(ctx, trimPauseFactor*time.Since(began))
		})
	}
	return exceeded
}
