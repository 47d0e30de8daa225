package tenant

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A restore or a promotion can take the catalog and a further cell back to different moments. The cell then has strays: databases
// without a row, which nobody could use or erase. Its leader adds their rows again, since they may have acknowledged writes.

const strayRetryPause = 5 * time.Second

// lineages has the IDs of a cell's Raft group and of the catalog's. Each changes with a restore or a promotion.
type lineages struct{ cell, catalog uint64 }

// catalogLineage returns 0 for a function without state.
func (s *Service) catalogLineage(function string) uint64 {
	if primary := group.LatestPrimary(s.cfg.View(), function); primary != nil {
		return group.IDOf(primary)
	}
	return 0
}

// startAdopting looks for strays once for each pair of lineages. It is a part of group.Kind.Upkeep.
func (s *Service) startAdopting(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	key := group.KeyOf(g)
	fn := v.Desired.Functions[key.Function]
	if fn == nil || !fn.Live.Manifest.HasTenants() {
		return next
	}
	present := lineages{g.Status().Group, s.catalogLineage(key.Function)}
	if searched, _ := s.searched.Load(key); searched == present {
		return next
	}

	s.cfg.Groups.StartJob("search for strays", g.Name(), func(job context.Context) {
		ctx := group.WithRevision(job, fn.Live.OriginalID()) // the catalog refuses it until a restore is complete
		for name, d := range fn.Live.Manifest.SQL {
			if !d.Many {
				continue
			}
			if err := s.adoptStrays(ctx, g, Set{fn.Name, manifest.StoredName(fn.Live.Manifest.SQL, name)}); err != nil {
				s.cfg.Groups.Config().Logger.Debug("cannot compare a cell with the catalog yet", "function", g.Name(), "err", err)
				return
			}
		}
		s.searched.Store(key, present)
	})
	return now.Add(strayRetryPause)
}

func (s *Service) adoptStrays(ctx context.Context, g *replica.Group, set Set) error {
	stored, err := storedIn(g, set)
	if err != nil {
		return err
	}

	for batch := range slices.Chunk(stored, MaxPageSize) {
		var ids []string
		for _, p := range batch {
			ids = append(ids, p.id())
		}
		list, _ := json.Marshal(ids) // only strings
		rows, err := s.query(ctx, set, statement(selectRows+" WHERE id IN (SELECT value FROM json_each(?))", string(list)))
		if err != nil {
			return err
		}

		listed := map[objectdb.ID]bool{}
		for _, row := range rows {
			listed[row.Ref.ID] = true
		}
		for _, p := range batch {
			if listed[p.Ref.ID] {
				continue
			}
			if err := s.adopt(ctx, g, set, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// storedIn returns the databases in a cell, as their rows would describe them.
func storedIn(g *replica.Group, set Set) (stored []Place, err error) {
	err = g.View(func(tx *store.Tx) error {
		if state := tx.Ownership(); !state.AllowsMoves() && !state.Closed { // sealed copies may become databases again
			return objectdb.ErrMoving
		}
		n := tx.Namespace(perigee.TenantNamespace(set.Database))
		if n == nil {
			return nil
		}
		for d := range tx.Objects(n, nil) {
			details := tx.ObjectDetails(d)
			p := Place{Ref: objectdb.Ref{Function: set.Function, Namespace: n.Name, ID: details.ID}, Cell: group.KeyOf(g)}
			p.Name, p.Jurisdiction, p.Created = details.Name, p.Ref.Jurisdiction().String(), d.Created
			stored = append(stored, p)
		}
		return nil
	})
	return stored, err
}

// adopt adds the row of a database that the catalog has just lacked.
func (s *Service) adopt(ctx context.Context, g *replica.Group, set Set, p Place) error {
	if s.cfg.Groups.CellReplica(s.cfg.View(), p.Cell) != g { // the restore of the catalog has set this cell aside
		return replica.ErrNotLeader
	}

	// An erasure deletes the row last, so a database that is still here has not been erased since it was listed.
	if err := g.Barrier(ctx); err != nil {
		return err
	}
	if owned, err := s.cfg.Objects.Owns(g, p.Ref); err != nil || !owned.Stored {
		return err
	}

	// If the name has been given to another database, either one may have the data that matters.
	const insert = "INSERT INTO " + CatalogTable + " SELECT iif(?1 IN (SELECT name FROM " + CatalogTable + "), 'restored-' || substr(?2, 1, 32), ?1), " +
		"?2, ?3, ?4, ?5, 'ready' WHERE ?2 NOT IN (SELECT id FROM " + CatalogTable + ") RETURNING " + columns
	rows, err := s.query(ctx, set, statement(catalogSchema), statement(insert, p.Name, p.id(), p.Jurisdiction, p.Cell.Cell, p.Created.UnixMilli()))
	for _, row := range rows {
		s.cfg.Groups.Config().Logger.Warn("a restored cell has a database that the catalog lacked, and that is listed again",
			"function", set.Function, "database", set.Database, "tenant", p.Name, "listed_as", row.Name)
	}
	return err
}
