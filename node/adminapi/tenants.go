package adminapi

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/access"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// A list asks the cells where its tenants are. It leaves out the places that it has not learned in time.
const (
	concurrentTenantLookups = 32
	tenantLookupTimeout     = 10 * time.Second
)

// tenantRequest is a request about one tenant, or all of a declaration. It carries no rows, so any jurisdiction may make it.
type tenantRequest struct {
	*http.Request
	target     tenant.Target // its Name is "" for all tenants
	undeclared error         // why no revision that serves declares them; nil if one does
}

// tenantScope says how a route names its database.
type tenantScope int

const (
	allTenants tenantScope = iota // NAME
	oneTenant                     // NAME/TENANT
)

func (api *SQL) tenantHandler(scope tenantScope, serve func(tenantRequest) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short
		request, err := api.parseTenantRequest(r, scope)
		var result any
		if err == nil {
			result, err = serve(request)
			err = sqldb.CatalogError(err)
		}
		if err != nil {
			writeDatabaseError(w, err)
			return
		}
		writeResult(w, result, nil)
	}
}

func (api *SQL) parseTenantRequest(r *http.Request, scope tenantScope) (tenantRequest, error) {
	t := tenantRequest{Request: r}
	if err := api.checkDatabaseAccess(r); err != nil {
		return t, err
	}

	function := r.PathValue("function")
	name, tenantName, isTenant := strings.Cut(r.PathValue("database"), "/")
	d, undeclared := api.declaration(function, name)
	t.target = tenant.Target{Set: tenant.Set{Function: function, Database: d.StoredAs}, Name: tenantName}
	t.undeclared = undeclared

	switch {
	case undeclared != nil:
		t.target.Database = name
		if found, _ := api.hasTenants(r.Context(), t.target.Set); !found {
			return t, undeclared
		}
	case !d.Many:
		return t, errNoTenants(name)
	}

	switch {
	case scope == oneTenant && !isTenant:
		return t, errNeedsTenant(function, name)
	case scope == allTenants && isTenant:
		return t, group.Errorf(http.StatusBadRequest, "this is about all tenants, so name only the database %s", name)
	}
	return t, nil
}

// hasTenants reports whether a stored database is a catalog that lists a tenant, which matters once it is no longer declared.
func (api *SQL) hasTenants(ctx context.Context, set tenant.Set) (bool, error) {
	if set.Database != url.PathEscape(set.Database) || strings.ContainsAny(set.Database, ".~") { // no database has such a name
		return false, nil
	}
	return api.Statements.Catalog().HasDatabases(ctx, set)
}

// dropTenants deletes the tenants of a database that is no longer declared. It does nothing for an ordinary database.
func (api *SQL) dropTenants(ctx context.Context, set tenant.Set) error {
	if found, err := api.hasTenants(ctx, set); !found {
		return sqldb.CatalogError(err)
	}
	if d, undeclared := api.declaration(set.Function, set.Database); undeclared == nil && d.StoredAs == set.Database {
		return group.Errorf(http.StatusConflict, "database %s is in use: erase one tenant as %[1]s/TENANT, or deploy %s without it first, and wait for the rollout to finish", set.Database, set.Function)
	}
	result, err := api.Databases.Do(ctx, sqldb.AdminCommand{Function: set.Function, Database: set.Database, Operation: sqldb.DeleteTenants})
	if err != nil {
		return err
	}
	return result.Close()
}

func errNeedsTenant(function, name string) error {
	return group.Errorf(http.StatusConflict, "%s has a database for each tenant: name one, as in %[1]s/TENANT; `perigee sql ls %s %[1]s` lists them", name, function)
}

func errNoTenants(name string) error {
	return group.Errorf(http.StatusNotFound, "database %s has no tenants, because it lacks many = true", name)
}

// checkTenant returns an error if a stored name is that of a tenant which does not exist, or whose rows may not pass through this node.
func (api *SQL) checkTenant(r *http.Request, stored string) error {
	database, name, isTenant := strings.Cut(stored, "/")
	if !isTenant {
		return nil
	}
	p, err := api.Statements.Catalog().Find(r.Context(), tenant.Target{Set: tenant.Set{Function: r.PathValue("function"), Database: database}, Name: name})
	if err != nil {
		return sqldb.CatalogError(err)
	}
	return api.Objects.CheckJurisdiction(p.Ref.Jurisdiction())
}

// liveTenants returns the tenants of a stored name, which may be STORED/TENANT, with the migrations and limits of the live revision.
func (api *SQL) liveTenants(function, stored string) (*sqldb.Tenants, error) {
	stored, _, _ = strings.Cut(stored, "/")
	if fn := api.View().Desired.Functions[function]; fn != nil {
		if d, _ := manifest.FindStored(fn.Live.Manifest.SQL, stored); d.Many {
			return api.Statements.Tenants(fn.Live, manifest.DeclaredName(fn.Live.Manifest.SQL, stored)), nil
		}
	}
	return nil, group.Errorf(http.StatusConflict, "%s has no live revision that declares the database %s: deploy one first", function, stored)
}

func (api *SQL) liveMigrations(r *http.Request, stored string) ([]sqlapi.Migration, error) {
	tenants, err := api.liveTenants(r.PathValue("function"), stored)
	if err != nil {
		return nil, err
	}
	return tenants.Migrations(r.Context())
}

// addPendingMigrations adds the migrations of the live revision that a tenant lacks.
func (api *SQL) addPendingMigrations(r *http.Request, stored string, applied []sqlapi.AppliedMigration) ([]sqlapi.AppliedMigration, error) {
	live, err := api.liveMigrations(r, stored)
	list := append([]sqlapi.AppliedMigration{}, applied...)
	for _, m := range live {
		if !slices.ContainsFunc(applied, func(a sqlapi.AppliedMigration) bool { return a.Name == m.Name }) {
			list = append(list, sqlapi.AppliedMigration{Name: m.Name})
		}
	}
	return list, err
}

func (api *SQL) listTenants(r tenantRequest) (any, error) {
	query, catalog := r.URL.Query(), api.Statements.Catalog()
	limit, err := strconv.Atoi(cmp.Or(query.Get("limit"), "0"))
	if err != nil {
		return nil, group.Errorf(http.StatusBadRequest, "invalid parameter limit: expected a number")
	}
	listed, err := catalog.List(r.Context(), r.target.Set, query.Get("after"), limit)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(r.Context(), tenantLookupTimeout)
	defer cancel()
	var lookups errgroup.Group
	lookups.SetLimit(concurrentTenantLookups)
	page := admin.TenantPage{Databases: make([]admin.Tenant, len(listed.Databases)), Next: listed.Next}
	for i, t := range listed.Databases {
		page.Databases[i].Tenant = t
		lookups.Go(func() error {
			if p, err := catalog.Find(ctx, tenant.Target{Set: r.target.Set, Name: t.Name}); err == nil {
				page.Databases[i].Site = new(api.siteOf(p.Cell))
			}
			return nil
		})
	}
	return page, lookups.Wait()
}

func (api *SQL) getTenant(r tenantRequest) (any, error) {
	p, err := api.Statements.Catalog().Get(r.Context(), r.target)
	return admin.Tenant{Tenant: p.Tenant}, err
}

func (api *SQL) createTenant(r tenantRequest) (any, error) {
	tenants, err := api.liveTenants(r.target.Function, r.target.Database)
	if err != nil {
		return nil, err
	}
	p, created, err := tenants.Create(r.Context(), r.target.Name, r.URL.Query().Get("jurisdiction"))
	if created {
		api.recordTenantCommand(r, admin.ActionSQLCreate)
	}
	return admin.Tenant{Tenant: p.Tenant, New: created}, err
}

func (api *SQL) eraseTenant(r tenantRequest) (any, error) {
	p, err := api.Statements.Catalog().Erase(r.Context(), r.target)
	if err != nil {
		return nil, err
	}
	api.recordTenantCommand(r, admin.ActionSQLDelete)
	return api.reportErasure(r.Context(), r.target.Function, p.Ref.Jurisdiction()), nil
}

// checkErasure repeats the report of eraseTenant. Nothing remembers an erased tenant, so it covers all of them.
func (api *SQL) checkErasure(r tenantRequest) (any, error) {
	if err := api.Statements.Catalog().ConfirmErased(r.Context(), r.target); err != nil {
		return nil, err
	}
	return api.reportErasure(r.Context(), r.target.Function, objectid.Anywhere), nil
}

func (api *SQL) recordTenantCommand(r tenantRequest, action admin.Action) {
	api.Changes.RecordStateCommand(access.CallerKey(r.Request), admin.Change{Action: action, Function: r.target.Function, Target: nameInHistory(r.target.String())})
}

// nameInHistory leaves a tenant's name out. The history reaches nodes outside the function's residency, and outlasts an erasure.
func nameInHistory(database string) string {
	if declared, _, isTenant := strings.Cut(database, "/"); isTenant {
		return declared + "/TENANT"
	}
	return database
}

func (api *SQL) listMigrationProgress(r tenantRequest) (any, error) {
	if r.undeclared != nil {
		return nil, r.undeclared
	}
	cells := group.Cells(api.View(), r.target.Function)
	list, omitted, err := askCells(cells, func(key group.Key) (sqlapi.CellMigrations, error) {
		return api.Statements.MigrationProgress(r.Context(), key, r.target.Database)
	})
	for _, o := range omitted {
		list = append(list, sqlapi.CellMigrations{Cell: o.Cell, Jurisdiction: o.Jurisdiction, Error: o.Reason})
	}
	return append([]sqlapi.CellMigrations{}, list...), err
}
