package sqldb

import (
	"context"

	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// placedKey names a database of a function, such as tenants/acme, beside which a gateway has placed requests.
type placedKey struct{ function, database string }

// BeginRequest records for which database a request was placed, until end is called. The calls of a container or a resident
// instance do not carry the request's context.
func (s *Service) BeginRequest(ctx context.Context, function string) (end func()) {
	key := placedKey{function, reqctx.DatabaseOf(ctx, function)}
	if key.database == "" {
		return func() {}
	}

	s.countPlaced(key, 1)
	return func() { s.countPlaced(key, -1) }
}

// countPlaced adds to the number of running requests that were placed for a database, and returns the sum.
func (s *Service) countPlaced(key placedKey, add int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	count := s.placed[key] + add
	if count == 0 {
		delete(s.placed, key)
	} else {
		s.placed[key] = count
	}
	return count
}

// checkPlacement refuses a call that may belong to a request which a gateway has placed for an erased database of the same
// name, and so outside the jurisdiction of this one.
func (t *Tenants) checkPlacement(ctx context.Context, p tenant.Place) error {
	if p.Jurisdiction == "" {
		return nil
	}

	key := placedKey{t.set.Function, t.name + "/" + p.Name}
	isPlaced := reqctx.DatabaseOf(ctx, key.function) == key.database || t.service.countPlaced(key, 0) > 0
	if !isPlaced || t.service.cfg.Objects.CheckJurisdiction(p.Ref.Jurisdiction()) == nil {
		return nil
	}
	return sqlapi.Errorf(sqlapi.CodeBusy, sqlapi.Unavailable, "the database %s has been created again with the jurisdiction %q, and this request runs outside it: repeat the request in a few seconds", t.Target(p.Name, ""), p.Jurisdiction)
}
