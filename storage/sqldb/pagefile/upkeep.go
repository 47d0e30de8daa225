package pagefile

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
	// RemovedRetention is how long a database is kept after it is removed from the manifest. Declaring it again in that time
	// restores it.
	RemovedRetention = 30 * 24 * time.Hour
	upkeepTimeout    = 10 * time.Second
)

// startUpkeep starts a job that makes a function's databases match its manifest, if that is necessary. It implements
// group.Kind.Upkeep. Old history and large transactions need no job here, because they are part of store.OpSweep.
func (s *Service) startUpkeep(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	if group.KeyOf(g).Cell != 0 || len(s.changes(v, g, now)) == 0 {
		return next // the periodic check of all groups is soon enough for RemovedRetention
	}
	s.cfg.Groups.StartJob("database upkeep", g.Name(), func(job context.Context) {
		ctx, cancel := context.WithTimeout(job, upkeepTimeout)
		defer cancel()
		ops := s.changes(s.cfg.View(), g, now)
		if len(ops) == 0 {
			return
		}
		_, err := s.cfg.Groups.Write(ctx, g, &store.Command{ID: store.NewRequestID(g.Now()), Ops: ops}, false)
		if err != nil && job.Err() == nil && !errors.Is(err, replica.ErrNotLeader) {
			s.log.Warn("cannot update SQL databases; retrying", "function", g.Name(), "err", err)
		}
	})
	return now // check again on the next pass whether the job succeeded
}

func (s *Service) changes(v *perigee.View, g *replica.Group, now time.Time) []store.Op {
	summary, err := g.Summary()
	if err != nil {
		return nil // the replica reports its own faults
	}
	d := declarations{previewEnded: v.Desired.EndedPreviews[g.Name()], keepAll: !s.cfg.Groups.MayExpire(v)}
	if fn := v.Desired.Functions[g.Name()]; fn != nil {
		d.live, d.fallback = &fn.Live.Manifest, s.cfg.Groups.Fallback(v, fn)
	}
	return d.changes(summary.Databases, now)
}

// declarations is what the cluster's records say about a function's databases.
type declarations struct {
	live, fallback *perigee.Manifest // nil if there is none
	previewEnded   time.Time
	keepAll        bool // see group.Service.MayExpire
}

// owned returns a database that a manifest, which may be nil, declares as its own.
func owned(m *perigee.Manifest, name string) (d perigee.Database, ok bool) {
	if m != nil {
		d, ok = manifest.FindStored(m.SQL, name)
	}
	if d.Many { // this is the catalog, and the limits are those of each tenant
		d.Size, d.HistorySize = 0, 0
	}
	return d, ok && d.Function == ""
}

func historyLimits(d perigee.Database) store.Limits {
	return store.Limits{Age: time.Duration(d.History), Size: int64(d.HistorySize)}
}

// changes returns the operations that make the stored databases match the declarations.
func (ds declarations) changes(stored []*store.Database, now time.Time) (ops []store.Op) {
	configure := func(name string, d perigee.Database) {
		ops = append(ops, store.Op{Kind: store.OpConfigureDatabase, Bucket: name, Limits: store.Limits{Size: int64(d.Size)}})
	}
	for _, db := range stored {
		d, declared := owned(ds.live, db.Name)
		if !declared {
			d, declared = owned(ds.fallback, db.Name)
		}
		switch {
		case declared && (int64(d.Size) != db.MaxSize || !db.Removed.IsZero()):
			configure(db.Name, d)
		case declared && ds.fallback == nil && historyLimits(d) != db.History: // a failed rollout could not undo lower limits
			ops = append(ops, store.Op{Kind: store.OpLimitHistory, Bucket: db.Name, Limits: historyLimits(d)})
		case declared, ds.keepAll:
		case db.Created.Before(ds.previewEnded), !db.Removed.IsZero() && now.Sub(db.Removed) > RemovedRetention:
			ops = append(ops, store.Op{Kind: store.OpDropDatabase, Bucket: db.Name})
		case db.Removed.IsZero():
			ops = append(ops, store.Op{Kind: store.OpRetireDatabase, Bucket: db.Name})
		}
	}
	if ds.live == nil || ds.fallback != nil {
		return ops
	}
	for name := range manifest.ByStoredName(ds.live.SQL) { // create declared databases now, so that they are listed before their first write
		if d, ok := owned(ds.live, name); ok && !slices.ContainsFunc(stored, func(db *store.Database) bool { return db.Name == name }) {
			configure(name, d)
		}
	}
	return ops
}
