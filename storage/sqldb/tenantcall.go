package sqldb

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb/locality"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlrun"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// maxSchemaChecks keeps an app that changes its schema all the time from starving its other calls.
const maxSchemaChecks = 3

// tenantLink is the part of a Conn that finds the database of a tenant.
type tenantLink struct {
	target  tenant.Target
	tenants *Tenants // nil for an operator, whose calls need no migrations
	// confined refuses a database whose jurisdiction excludes this node. The name may get one while an operator is connected.
	confined bool

	// place is where the latest call that may write has gone. Only that cell has its session and its receipt.
	place atomic.Pointer[tenant.Place]
}

// link returns nil for an ordinary database.
func (t target) link() *tenantLink {
	if t.tenants == nil {
		return nil
	}
	return &tenantLink{target: t.tenants.Target(t.tenant, ""), tenants: t.tenants}
}

// pinned returns the address for a call that belongs to an earlier one. It returns nil if the link is.
func (l *tenantLink) pinned() *tenant.Address {
	if l == nil {
		return nil
	}
	if p := l.place.Load(); p != nil {
		return p.Address()
	}
	return nil
}

// sendToTenant is send for the database of a tenant.
func (c *Conn) sendToTenant(ctx context.Context, head callHead, request *sqlapi.Request, body []byte) (r *reply, answered bool) {
	link := c.tenant
	target := link.target
	target.Jurisdiction = cmp.Or(request.Jurisdiction, target.Jurisdiction)
	if c.guest != nil && !c.admin {
		head.Counted, head.Origin = true, c.service.originOf(ctx, c.key.Function)
	}

	attempt := func(p tenant.Place) error {
		if err := c.checkPlacement(ctx, p); err != nil {
			r, answered = failure(tenant.AsError(err)), false
			return nil
		}

		if head.Write {
			link.place.Store(&p)
		}
		head.Tenant = p.Address()
		countCall := c.service.BeginTenantCall(ctx)
		r, answered = c.sendToCell(ctx, head, request, body)

		switch {
		case r.Redirect != nil:
			return r.Redirect
		case !answered && r.Reason == sqlapi.Unavailable:
			return r.cause
		case head.Counted:
			countCall(p.Cell)
		}
		return nil
	}

	var err error
	if head.Resume || head.Repeated { // another cell would run a repeated write again
		p := *link.place.Load()
		if err = target.Check(p); err == nil {
			err = attempt(p)
		}
	} else {
		err = link.routeMigrated(ctx, c.service.tenants, target, &head, func() bool { return r.OtherSchema }, attempt)
	}

	switch {
	case err == nil:
		return r, answered
	case c.inTransaction:
		return failure(sqlapi.Errorf(sqlapi.CodeAbort, sqlapi.TransactionLost, "the transaction was rolled back: %v", err)), false
	}
	return failure(tenant.AsError(err)), false
}

// checkPlacement refuses an operator, or a request that was misplaced, outside the jurisdiction of a database.
func (c *Conn) checkPlacement(ctx context.Context, p tenant.Place) error {
	if c.tenant.confined {
		return c.service.cfg.Objects.CheckJurisdiction(p.Ref.Jurisdiction())
	}
	if t := c.tenant.tenants; t != nil {
		return t.checkPlacement(ctx, p)
	}
	return nil
}

// routeMigrated is tenant.Service.Route for a call that needs the link's migrations. It sets head.Schema for each attempt, after
// which isOutdated reports whether the leader has refused that.
func (l *tenantLink) routeMigrated(ctx context.Context, s *tenant.Service, target tenant.Target, head *callHead, isOutdated func() bool, attempt func(tenant.Place) error) error {
	if l.tenants == nil {
		return s.Route(ctx, target, attempt)
	}

	for checks := 1; ; checks++ {
		schema, err := l.tenants.requiredSchema(ctx, target)
		if err != nil {
			return err
		}
		head.Schema = schema
		if checks == maxSchemaChecks {
			head.Schema = 0
		}

		if err := s.Route(ctx, target, attempt); err != nil || !isOutdated() {
			return err
		}
		l.tenants.schemas.Remove(target.Name)
	}
}

// Route calls attempt with the place of a tenant's database, once that has the revision's migrations. It is for a guest that runs
// its own SQLite. attempt follows the rules of tenant.Service.Route. Unless schema is 0, it must compare pagedb.File.Schema with
// that, and report a difference instead of using the database.
func (t *Tenants) Route(ctx context.Context, name string, attempt func(p tenant.Place, schema uint64) (isOutdated bool, err error)) error {
	var head callHead
	var isOutdated bool
	link := tenantLink{tenants: t}
	return link.routeMigrated(ctx, t.service.tenants, t.Target(name, ""), &head, func() bool { return isOutdated }, func(p tenant.Place) (err error) {
		if err := t.checkPlacement(ctx, p); err != nil {
			return err
		}
		isOutdated, err = attempt(p, head.Schema)
		return err
	})
}

// Origin returns the argument of tenant.Service.Count for a guest's call.
func (t *Tenants) Origin(ctx context.Context) perigee.Region {
	return t.service.originOf(ctx, t.set.Function)
}

// BeginTenantCall precedes a guest's call to a tenant. Its result counts the round trip, so that routes move to the cell.
func (s *Service) BeginTenantCall(ctx context.Context) (count func(cell group.Key)) {
	trip := roundtrip.From(ctx).BeginObjectCall()
	return func(cell group.Key) {
		trip.End(locality.Destination(s.cfg.View(), cell, true), false)
		locality.CountObjectCall(ctx, func() group.Key { return cell })
	}
}

// originOf returns the region for which a guest's call counts. A guest without a request, such as a container, calls from here.
func (s *Service) originOf(ctx context.Context, function string) perigee.Region {
	origin := s.cfg.Locality.Origin(ctx, function, function)
	if group.SessionOf(ctx, function) == nil {
		return cmp.Or(origin, s.cfg.Self.Region)
	}
	return origin
}

// runOnLeader is runOnPrimary for any database. For that of a tenant, key names the catalog.
func (s *Service) runOnLeader(ctx context.Context, g *replica.Group, key sqlrun.Key, c *call) (*reply, error) {
	if c.Tenant == nil {
		return s.runOnPrimary(ctx, g, key, c)
	}

	database, err := c.Tenant.Database()
	if err != nil {
		return nil, err
	}
	answer, err := s.runOnPrimary(ctx, g, sqlrun.Key{Function: key.Function, Database: database}, c)
	if err == nil && c.Counted {
		s.tenants.Count(g, c.Tenant, c.Origin)
	}

	// An operator may have repaired the database, and a revision that is not live may have created it.
	if err == nil && c.Admin && c.MayCommit && ctx.Value(backfillContext{}) == nil {
		s.tenants.NoteReplaced(g, c.Tenant)
	}

	if errors.Is(err, pagedb.ErrOtherSchema) {
		return &reply{replyHead: replyHead{OtherSchema: true}}, nil
	}
	if redirect := s.tenants.Explain(g, c.Tenant, err); redirect != nil {
		return &reply{replyHead: replyHead{Redirect: redirect}}, nil
	}
	return answer, err
}
