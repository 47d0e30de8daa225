package tenant

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	// routePatience is how long a call waits for a move to end, which may include a failover.
	routePatience = 15 * time.Second
	// promptRedirects are followed at once. More of them mean that the database is between two cells.
	promptRedirects = 3
	redirectPause   = 20 * time.Millisecond

	// maxAbsences is how often Route asks the catalog again. A leader that has just been replaced may lack a new database.
	maxAbsences  = 3
	absencePause = 200 * time.Millisecond

	// locationLifetime is how long Locate answers from the cache without refreshing it.
	locationLifetime = 10 * time.Second
)

// Redirect is a leader's answer to a call that has had no effect, because its cell does not have the database.
type Redirect struct {
	Cell   uint16 `json:"cell,omitempty"`   // the cell to ask next
	Absent bool   `json:"absent,omitempty"` // instead: the cell owns the ID, and stores nothing under it
	Cause  string `json:"cause"`
}

func (r *Redirect) Error() string { return r.Cause }

// Route calls attempt with the place of a database until that returns nil. It needs no other node while its cache is right.
//
// An attempt must return an error only if it has had no effect, because Route may then make another one in another cell. It
// returns a leader's *Redirect as it is.
func (s *Service) Route(ctx context.Context, t Target, attempt func(Place) error) error {
	if t.known != nil {
		return s.follow(ctx, t.known, attempt)
	}

	p, cached := s.places.Get(t.key())
	cached = cached && p.lineage == s.catalogLineage(t.Function) // a restored catalog may have another database by that name
	for absences := 0; ; absences++ {
		cached = cached && t.accepts(p) // the name may have been erased and created again
		if !cached {
			var err error
			if p, err = s.Get(ctx, t); err != nil {
				return err
			}
		}

		before := p.Cell
		err := s.follow(ctx, &p, attempt)
		if err == nil && (!cached || p.Cell != before) {
			s.places.Add(t.key(), p)
		}
		if redirect, ok := errors.AsType[*Redirect](err); !ok || !redirect.Absent {
			if err != nil && cached {
				go s.forgetIfErased(t, p)
			}
			return err
		}

		s.places.Remove(t.key())
		cached = false
		if absences == maxAbsences || !backoff.Sleep(ctx, time.Duration(absences)*absencePause) {
			return sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.Unavailable, "the database %s is in the catalog, but no cell has its data: restore it from a backup, or erase it", t)
		}
	}
}

// forgetIfErased compares a cached place with the catalog after a failure. The cell of an erased database may never answer again.
func (s *Service) forgetIfErased(t Target, cached Place) {
	ctx, cancel := context.WithTimeout(group.WithRevision(context.Background(), group.Exempt), routePatience)
	defer cancel()
	rows, err := s.query(ctx, t.Set, statement(selectByKey+" AND id = ?", t.Name, cached.id()))
	if err == nil && len(rows) == 0 {
		s.places.Remove(t.key())
	}
}

func (t Target) accepts(p Place) bool {
	return t.Jurisdiction == "" || t.Jurisdiction == p.Jurisdiction
}

// Check returns an error unless a database has the target's jurisdiction, if that names one.
func (t Target) Check(p Place) error {
	if !t.accepts(p) {
		return t.errJurisdiction(p)
	}
	return nil
}

// follow makes attempts until one succeeds, and leaves its cell in p.
func (s *Service) follow(ctx context.Context, p *Place, attempt func(Place) error) error {
	var failure error    // of a cell that did not answer
	var silent group.Key // that cell
	for began, redirects := time.Now(), 0; ; redirects++ {
		if !s.mayHold(*p) {
			if err := s.useDirectory(ctx, p); err != nil {
				return err
			}
		}
		if p.Cell == silent {
			return failure
		}

		err := attempt(*p)
		redirect, redirected := errors.AsType[*Redirect](err)
		switch {
		case err == nil, ctx.Err() != nil, redirected && redirect.Absent:
			return err
		case redirected:
			p.Cell.Cell = redirect.Cell
		case failure != nil:
			return failure
		default: // the database may have left that cell, which its directory would know
			failure, silent = err, p.Cell
			directory, err := s.cfg.Objects.Directory(p.Ref)
			if err != nil {
				return failure
			}
			p.Cell.Cell = directory
		}

		if redirects < promptRedirects {
			continue
		}
		if time.Since(began) > routePatience || !backoff.Sleep(ctx, min(time.Duration(redirects), 10)*redirectPause) {
			return group.Errorf(http.StatusServiceUnavailable, "no cell of %s serves the database at present: see `perigee status` (%v)", p.Ref.Function, err)
		}
	}
}

// mayHold reports whether a place's cell exists, and is within the database's jurisdiction. No other cell may get its statements.
func (s *Service) mayHold(p Place) bool {
	if p.Cell.Cell == 0 {
		directory, err := s.cfg.Objects.Directory(p.Ref)
		return err == nil && directory == 0
	}
	_, exists := group.FindCell(s.cfg.View(), p.Cell)
	return exists && p.Cell.Jurisdiction() == p.Ref.Jurisdiction()
}

// Locate returns a database with the cell that has it. It waits for other nodes only for a name that this node has not used. Later
// results come from the cache, which it refreshes in the background, so they may be outdated.
func (s *Service) Locate(ctx context.Context, t Target) (_ Place, err error) {
	p, cached := s.places.Get(t.key())
	isNew := !cached || !t.accepts(p)
	if isNew {
		if p, err = s.Get(ctx, t); err != nil {
			return Place{}, err
		}
		s.places.Add(t.key(), p)
	}

	// The catalog has the cell in which a database was created. Only one without a jurisdiction can have moved so far from there
	// that asking costs less than a wrong guess.
	if (isNew && p.Jurisdiction == "") || !s.mayHold(p) {
		return s.Find(ctx, t)
	}

	if time.Since(p.checked) > locationLifetime {
		p.checked = time.Now()
		s.places.Add(t.key(), p)
		go func() {
			ctx, cancel := context.WithTimeout(group.WithRevision(context.Background(), group.Exempt), routePatience)
			defer cancel()
			_, _ = s.Find(ctx, t) // it updates the cache
		}()
	}
	return p, nil
}

// Find is Locate without the delay of the cache: the leader of the cell has confirmed the result.
func (s *Service) Find(ctx context.Context, t Target) (found Place, err error) {
	err = s.Route(ctx, t, func(p Place) error {
		found = p
		return s.send(ctx, p, operationFind, operation{})
	})
	if err == nil {
		found.checked = time.Now()
		s.places.Add(t.key(), found)
	}
	return found, err
}

// AsError returns the error of this package's methods in the form of the SQL API.
func AsError(err error) *sqlapi.Error {
	if e, ok := errors.AsType[*sqlapi.Error](err); ok {
		described := *e
		described.Message = err.Error()
		return &described
	}
	if status, ok := errors.AsType[*group.StatusError](err); ok && status.Status == http.StatusForbidden {
		return sqlapi.Errorf(sqlapi.CodeAuth, sqlapi.Forbidden, "%v", err)
	}
	return sqlapi.Errorf(sqlapi.CodeIOErr, sqlapi.Unavailable, "%v", err)
}
