package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	// abandonedAfter is the age from which no Create is still working on a row that it has added.
	abandonedAfter = 2 * createTimeout
	// cleanUpInterval is the pause between two looks at a catalog that changes, or has unfinished rows.
	cleanUpInterval = time.Minute
)

// Erase deletes a database with its history, and returns what it was. The error of an unknown name has the reason sqlapi.NotFound.
//
// The row is marked first and deleted last, so that no database is stored without one. If Erase fails in between, another Erase
// or Create of the name finishes it, as does ConfirmErased. While the live revision declares the database, so does the primary.
func (s *Service) Erase(ctx context.Context, t Target) (Place, error) {
	if err := t.check(); err != nil {
		return Place{}, err
	}

	// The ID keeps a repeated statement from marking a later database with the same name.
	rows, err := s.query(ctx, t.Set, statement(selectByKey, t.Name))
	switch {
	case err != nil:
		return Place{}, err
	case len(rows) == 0:
		return Place{}, t.errNotFound()
	case !t.accepts(rows[0]):
		return Place{}, t.errJurisdiction(rows[0])
	}

	p := rows[0]
	if _, err := s.query(ctx, t.Set, statement("UPDATE "+CatalogTable+" SET state = 'erasing' WHERE name = ? AND id = ?", p.Name, p.id())); err != nil {
		return p, err
	}
	if err := s.finishErasing(ctx, t.Set, p); err != nil {
		return p, errUnfinished(t, err)
	}
	return p, nil
}

// ConfirmErased returns nil if a name has no database. Users no longer see one whose erasure was interrupted, so it first finishes
// all such erasures of the declaration.
func (s *Service) ConfirmErased(ctx context.Context, t Target) error {
	_, err := s.Get(ctx, t)
	if err == nil {
		return sqlapi.Errorf(sqlapi.CodeError, sqlapi.Conflict, "the database %s exists: it was not erased, or was created again", t)
	} else if AsError(err).Reason != sqlapi.NotFound {
		return err
	}

	if _, err := s.cleanUp(ctx, t.Set); err != nil {
		return errUnfinished(t, err)
	}
	return nil
}

func errUnfinished(t Target, cause error) error {
	return fmt.Errorf("an erasure has begun, but its data may still be stored: %w; finish it with `perigee sql drop %s %s --check`", cause, t.Function, t)
}

// finishErasing deletes the object of a row, and then the row.
func (s *Service) finishErasing(ctx context.Context, set Set, p Place) error {
	s.places.Remove(placeKey{set, p.Name})
	p.state = stateErasing
	err := s.follow(ctx, &p, func(p Place) error { return s.send(ctx, p, operationErase, operation{}) })
	if redirect, ok := errors.AsType[*Redirect](err); ok && redirect.Absent {
		err = nil
	}
	if err != nil {
		return err
	}

	_, err = s.query(ctx, set, statement("DELETE FROM "+CatalogTable+" WHERE name = ? AND id = ?", p.Name, p.id()))
	return err
}

// catalogState is the result of the latest cleanup of a catalog.
type catalogState struct {
	at       time.Time
	version  uint64 // of the catalog's database, before the cleanup
	finished bool   // that version has no unfinished row
}

// startCleanUp finishes the erasures and undoes the creations that a crash has interrupted. It implements group.Kind.Upkeep, and does
// not disturb an idle group whose catalog is known to be clean.
func (s *Service) startCleanUp(v *perigee.View, g *replica.Group, now time.Time) (next time.Time) {
	fn := v.Desired.Functions[g.Name()] // only cell 0 has the name of a function
	if fn == nil || !fn.Live.Manifest.HasTenants() {
		return next
	}
	summary, err := g.Summary()
	if err != nil {
		return next // the replica reports its own faults
	}

	for _, d := range summary.Databases {
		set := Set{fn.Name, d.Name}
		entry, _ := s.clean.Load(set)
		last, _ := entry.(catalogState)
		isClean := last.finished && last.version == d.Version
		if declared, _ := manifest.FindStored(fn.Live.Manifest.SQL, d.Name); !declared.Many || d.Pages == 0 || isClean {
			continue
		}

		next = now.Add(cleanUpInterval)
		if now.Sub(last.at) < cleanUpInterval {
			continue
		}
		s.cfg.Groups.StartJob("cleanup of "+d.Name, fn.Name, func(job context.Context) {
			finished, err := s.cleanUp(group.WithRevision(job, fn.Live.OriginalID()), set)
			if err != nil && job.Err() == nil {
				s.cfg.Groups.Config().Logger.Warn("cannot finish erasing the databases of tenants; retrying", "function", fn.Name, "database", d.Name, "err", err)
			}
			s.clean.Store(set, catalogState{at: now, version: d.Version, finished: finished})
		})
	}
	return next
}

// cleanUp reports whether a catalog had no unfinished row.
func (s *Service) cleanUp(ctx context.Context, set Set) (finished bool, failure error) {
	rows, err := s.query(ctx, set, statement(selectRows+" WHERE state != 'ready' ORDER BY created LIMIT ?", MaxPageSize))
	if err != nil {
		return false, err
	}

	for _, p := range rows {
		if p.state == stateCreating && s.cfg.Groups.Clock().Now().Sub(p.Created) < abandonedAfter {
			continue
		}

		const abandon = "UPDATE " + CatalogTable + " SET state = 'erasing' WHERE name = ? AND id = ? AND state != 'ready' RETURNING " + columns
		marked, err := s.query(ctx, set, statement(abandon, p.Name, p.id()))
		if len(marked) > 0 {
			err = s.finishErasing(ctx, set, p)
		}
		failure = cmp.Or(failure, err)
	}
	return len(rows) == 0, failure
}
