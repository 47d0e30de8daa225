package tenant

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	createTimeout = time.Minute
	// newCellWait is how long a new database waits for the cell near its creator. It then starts in its directory.
	newCellWait = 5 * time.Second
	// maxCreateAttempts bounds the race with those who erase the name.
	maxCreateAttempts = 3
	directoryPause    = 20 * time.Millisecond
)

// Creation holds the arguments of Create.
type Creation struct {
	Target     // its Jurisdiction is that of the new database, and "" means none
	Limit  int // of the number of databases
	// Initialize gives the database its first pages, through a Target that may be empty. It must be safe to repeat.
	Initialize func(context.Context, Target) error
}

// Create returns the database with a name, and whether this call has created it. A new one starts near the visitor whose request
// ctx belongs to. Create is safe to repeat, and concurrent calls get the same database.
//
// The row comes first, so that no database is stored without one. Users see it only once it is ready.
func (s *Service) Create(ctx context.Context, c Creation) (_ Place, created bool, _ error) {
	if err := c.check(); err != nil {
		return Place{}, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()

	for range maxCreateAttempts {
		p, reason, err := s.reserve(ctx, c)
		switch {
		case err != nil:
		case p.state == stateErasing:
			err = s.finishErasing(ctx, c.Set, p)
		case p.Jurisdiction != c.Jurisdiction:
			err = c.errJurisdiction(p)
		case p.state == stateReady:
			return p, false, nil
		default:
			p, created, err = s.finishCreating(ctx, c, p, reason)
			if err == nil && p.state == stateReady {
				s.places.Add(c.key(), p)
				return p, created, nil
			}
			if err != nil {
				go s.discardIfErased(c.Set, p)
			}
		}
		if err != nil {
			return Place{}, false, err
		}
	}
	return Place{}, false, sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "the database %s was erased while it was being created", c.Target)
}

// reserve returns the row of a name, which it adds if there is none. reason says why a new database starts in its cell.
func (s *Service) reserve(ctx context.Context, c Creation) (p Place, reason string, err error) {
	rows, err := s.query(ctx, c.Set, statement(selectByKey, c.Name))
	if err == nil && len(rows) == 0 {
		j, _ := objectid.ParseJurisdiction(c.Jurisdiction) // Create has checked it
		namespace := perigee.TenantNamespace(c.Database)
		p.Ref = objectdb.Ref{Function: c.Function, Namespace: namespace, ID: objectid.New(namespace, j)}
		if err := s.useDirectory(ctx, &p); err != nil {
			return p, "", err
		}
		reason = s.useNearestCell(ctx, &p)

		const insert = "INSERT OR IGNORE INTO " + CatalogTable + " SELECT ?, ?, ?, ?, ?, 'creating' WHERE (SELECT count(*) FROM " + CatalogTable + ") < ?"
		rows, err = s.query(ctx, c.Set,
			statement(catalogSchema),
			statement(insert, c.Name, p.id(), c.Jurisdiction, p.Cell.Cell, s.cfg.Groups.Clock().Now().UnixMilli(), c.Limit),
			statement(selectByKey, c.Name))
	}

	switch {
	case err != nil:
		return p, "", err
	case len(rows) == 0:
		return p, "", sqlapi.Errorf(sqlapi.CodeFull, sqlapi.Limit, "cannot create the database %s, because there are %d already: erase some, or raise max_databases", c.Target, c.Limit)
	}
	return rows[0], reason, nil
}

// finishCreating stores the database of a row, and returns the row as it is afterwards. Its state is not ready if the name has been
// erased meanwhile.
func (s *Service) finishCreating(ctx context.Context, c Creation, p Place, reason string) (_ Place, created bool, err error) {
	op := operation{Reason: reason, Origin: s.cfg.Locality.Origin(ctx, c.Function, c.Function)}
	err = s.follow(ctx, &p, func(p Place) error { return s.send(ctx, p, operationPlace, op) })
	if err != nil {
		return p, false, err
	}

	target := c.Target
	target.known = &p
	if err := c.Initialize(ctx, target); err != nil {
		return p, false, err
	}

	const update = "UPDATE " + CatalogTable + " SET state = 'ready', cell = ? WHERE name = ? AND id = ? AND state = 'creating' RETURNING " + columns
	rows, err := s.query(ctx, c.Set, statement(update, p.Cell.Cell, p.Name, p.id()))
	created = len(rows) > 0
	if err == nil && !created { // another call has finished it, or is erasing it
		rows, err = s.query(ctx, c.Set, statement(selectByKey+" AND id = ? AND state = 'ready'", p.Name, p.id()))
	}

	switch {
	case err != nil:
		return p, false, err
	case len(rows) == 0: // Initialize may have come after the erasure
		return p, false, s.finishErasing(ctx, c.Set, p)
	}
	return rows[0], created, nil
}

// discardIfErased follows a creation that has failed, or whose caller has left. It may have stored a database after the erasure of
// the row, and nodes that have cached the ID would write to that.
func (s *Service) discardIfErased(set Set, p Place) {
	ctx, cancel := context.WithTimeout(group.WithRevision(context.Background(), group.Exempt), createTimeout)
	defer cancel()
	rows, err := s.query(ctx, set, statement(selectByKey+" AND id = ? AND state != 'erasing'", p.Name, p.id()))
	if err == nil && len(rows) == 0 && s.catalogLineage(set.Function) == p.lineage { // a restore may also lose a row
		err = s.finishErasing(ctx, set, p)
	}
	if err != nil {
		s.cfg.Groups.Config().Logger.Warn("cannot clean up after the failed creation of a tenant", "function", set.Function, "database", set.Database, "err", err)
	}
}

// useNearestCell gives a new database the cell near its creator, if there is one in time, and returns the reason for that.
func (s *Service) useNearestCell(ctx context.Context, p *Place) (reason string) {
	v, function := s.cfg.View(), p.Ref.Function
	choice, ok := s.cfg.Locality.Choose(p.Ref, s.cfg.Locality.Origin(ctx, function, function), "")
	if directory, _ := group.FindCell(v, p.Cell); !ok || directory.Anchor == choice.Anchor {
		return choice.Reason
	}

	ctx, cancel := context.WithTimeout(ctx, newCellWait)
	defer cancel()
	if key, err := s.cfg.Groups.Cells().EnsureCell(ctx, function, choice.Anchor, p.Ref.Jurisdiction()); err == nil {
		p.Cell = key
	}
	return choice.Reason
}

// useDirectory gives a place the cell that knows where its database is. The first database of a jurisdiction waits for that cell.
func (s *Service) useDirectory(ctx context.Context, p *Place) error {
	for began, requested := time.Now(), false; ; requested = true {
		cell, err := s.cfg.Objects.Directory(p.Ref)
		if err == nil {
			p.Cell = group.Key{Function: p.Ref.Function, Cell: cell}
			return nil
		}

		if !requested {
			if err := s.createDirectory(ctx, p.Ref); err != nil {
				return err
			}
		} else if time.Since(began) > routePatience || !backoff.Sleep(ctx, directoryPause) {
			return err
		}
	}
}

func (s *Service) createDirectory(ctx context.Context, ref objectdb.Ref) error {
	v, j, cells := s.cfg.View(), ref.Jurisdiction(), s.cfg.Groups.Cells()
	fn := v.Desired.Functions[ref.Function]
	if fn == nil {
		return errors.New("a database with a jurisdiction needs a function that is deployed")
	}

	if !fn.Live.Manifest.PlacesObjects() {
		if cell, existed := group.DormantDirectory(v, ref.Function, j); existed {
			return cells.EnsureDirectory(ctx, group.Key{Function: ref.Function, Cell: cell})
		}
		if err := manifest.CheckNewJurisdiction(v, &fn.Live.Manifest, manifest.ObjectTarget{Function: ref.Function, ID: ref.ID}); err != nil {
			return group.Errorf(http.StatusForbidden, "%v", err)
		}
	}

	anchor, ok := s.cfg.Locality.ChooseDirectory(ref, s.cfg.Locality.Origin(ctx, ref.Function, ref.Function), "")
	if !ok {
		return group.Errorf(http.StatusForbidden, "the jurisdiction %q needs a running node in the regions %s that the placement of %s allows: add or start one", j, j.Group(), ref.Function)
	}
	_, err := cells.EnsureCell(ctx, ref.Function, anchor, j)
	return err
}
