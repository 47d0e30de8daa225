package sqldb

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

const (
	maxReportedFailures = 100 // of each cell

	// withCauses follows the stored name in a call whose answer may contain the values of rows.
	withCauses = ".causes"
)

// LocalMigrations is the progress of a cell that this node leads.
type LocalMigrations struct {
	tenant.Set
	sqlapi.CellMigrations
}

// registerBackfills starts the migrations in the background. Their progress travels as GET /sqlmigrations/CELL/STORED.
func (s *Service) registerBackfills() {
	s.progress = &group.Kind{
		PeerPath:    "/sqlmigrations",
		ProcessPath: "/sqlmigrations",
		InCells:     true,
		Confined:    func(name string) bool { return strings.HasSuffix(name, withCauses) },
		Decode: func(function, name string, r *http.Request) (*group.Call, error) {
			return s.newProgressCall(group.Main(function), name, r), nil
		},
		Serve:  s.serveProgress,
		Upkeep: s.startBackfills,
		Expire: func(time.Time) { s.currentBackfills() },
	}
	s.cfg.Groups.Register(s.progress)
	s.cfg.Objects.HandleReplaced(s.recheck)
}

func (s *Service) newProgressCall(key group.Key, name string, r *http.Request) *group.Call {
	return &group.Call{Kind: s.progress, Function: key.Function, Cell: key.Cell, Name: name, Request: r, Repeatable: true, ReadOnly: true}
}

// MigrationProgress asks the leader of a cell which of its tenants lack migrations of the live revision. The result has the causes
// of failures only if this node is within the cell's jurisdiction.
func (s *Service) MigrationProgress(ctx context.Context, key group.Key, stored string) (c sqlapi.CellMigrations, err error) {
	if s.cfg.Objects.CheckJurisdiction(key.Jurisdiction()) == nil {
		stored += withCauses
	}
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://perigee/", nil) // the URL is valid
	body, err := group.SuccessfulBody(s.cfg.Groups.Route(s.newProgressCall(key, stored, r)))
	if err != nil {
		return c, err
	}
	defer body.Close()
	err = json.NewDecoder(body).Decode(&c)
	return c, err
}

// serveProgress implements group.Kind.Serve.
func (s *Service) serveProgress(ctx context.Context, g *replica.Group, call *group.Call) (*http.Response, error) {
	if err := g.Barrier(ctx); err != nil {
		return nil, err
	}
	s.startBackfills(s.cfg.View(), g, time.Now()) // upkeep may not have seen the latest deploy yet

	stored, causes := strings.CutSuffix(call.Name, withCauses)
	return group.RespondJSON(call.Request, s.backfillOf(backfillKey{g, perigee.TenantNamespace(stored)}).progress(causes))
}

// PendingMigrations describes the cells that this node leads, and in which tenants are behind. The result may leave any jurisdiction.
func (s *Service) PendingMigrations() (list []LocalMigrations) {
	for _, b := range s.currentBackfills() {
		key := group.KeyOf(b.group)
		if c := b.progress(key.Jurisdiction() == objectid.Anywhere); c.Behind > 0 || c.Error != "" {
			stored, _ := perigee.TenantsOfNamespace(b.namespace)
			list = append(list, LocalMigrations{tenant.Set{Function: key.Function, Database: stored}, c})
		}
	}
	slices.SortFunc(list, func(a, b LocalMigrations) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Database, b.Database), cmp.Compare(a.Cell, b.Cell))
	})
	return list
}

func (b *backfill) progress(causes bool) sqlapi.CellMigrations {
	key := group.KeyOf(b.group)
	c := sqlapi.CellMigrations{Cell: key.Cell, Node: b.service.cfg.Self.ID}
	if j := key.Jurisdiction(); j != objectid.Anywhere {
		c.Jurisdiction = j.String()
	}
	if summary, err := b.group.Summary(); err == nil {
		for _, n := range summary.Namespaces {
			if n.Name == b.namespace {
				c.Databases = int(n.Objects)
			}
		}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.obstacle != nil {
		c.Error = b.obstacle.Error()
	}
	if !b.isPreparedLocked() {
		c.Unchecked = c.Databases
		return c
	}

	c.Behind, c.AwaitsRollout = len(b.behind), b.rollingOut
	c.Unchecked = min(len(b.unchecked)+b.checking, c.Databases)
	for _, f := range b.behind {
		if f == nil {
			continue
		}
		failure := sqlapi.MigrationFailure{Name: f.name, Migration: f.migration}
		if causes {
			failure.Cause = f.cause
		}
		c.Failures = append(c.Failures, failure)
	}

	c.Failing = len(c.Failures)
	slices.SortFunc(c.Failures, func(a, b sqlapi.MigrationFailure) int { return cmp.Compare(a.Name, b.Name) })
	c.Failures = c.Failures[:min(c.Failing, maxReportedFailures)]
	return c
}
