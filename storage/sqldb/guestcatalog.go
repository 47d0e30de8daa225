package sqldb

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// catalogPath is where a guest lists its tenants. Each name is below it.
const catalogPath = "/names"

// tenantsOf returns the databases [sql.NAME].
func (t *Transport) tenantsOf(name string) (*Tenants, *sqlapi.Error) {
	if tenants := t.tenants[name]; tenants != nil {
		return tenants, nil
	}
	return nil, sqlapi.Errorf(sqlapi.CodeCantOpen, sqlapi.NotFound, "%s has no databases %.80q: declare them with many = true under [sql.NAME] in perigee.toml", t.manifest.Name, name)
}

// serveCatalog answers a guest's request below catalogPath.
func (t *Transport) serveCatalog(r *http.Request) *reply {
	tenants, e := t.tenantsOf(databaseName(r))
	if e != nil {
		return failure(e)
	}

	result, status, err := tenants.runCatalogRequest(r)
	if guest := scope.From(r.Context()); guest != nil { // the answer may tell of a write, which an earlier proof does not cover
		guest.NoteInput()
	}
	if err != nil {
		return failure(tenant.AsError(err))
	}
	body, _ := json.Marshal(result) // its types always encode
	return &reply{status: status, body: body}
}

func (t *Tenants) runCatalogRequest(r *http.Request) (result any, status int, err error) {
	ctx, query, catalog := r.Context(), r.URL.Query(), t.service.tenants
	method := cmp.Or(r.Method, http.MethodGet)
	name, hasName := strings.CutPrefix(r.URL.Path, catalogPath+"/")
	target := t.Target(name, query.Get("jurisdiction"))

	// A change may depend on what the guest has read, which must be confirmed first.
	if method != http.MethodGet {
		_, errLeases := replica.FenceWrite(ctx, nil)
		if err := cmp.Or(errLeases, scope.From(ctx).AwaitOutput(ctx)); err != nil {
			return nil, 0, err
		}
	}

	switch {
	case !hasName && method == http.MethodGet:
		limit, err := strconv.Atoi(cmp.Or(query.Get("limit"), strconv.Itoa(tenant.DefaultPageSize)))
		if err != nil || limit == 0 {
			limit = -1 // List describes the valid values
		}
		page, err := catalog.List(ctx, t.set, query.Get("after"), limit)
		return page, http.StatusOK, err
	case hasName && method == http.MethodGet:
		p, err := catalog.Get(ctx, target)
		return p.Tenant, http.StatusOK, err
	case hasName && method == http.MethodDelete:
		p, err := catalog.Erase(ctx, target)
		return p.Tenant, http.StatusOK, err
	case hasName && method == http.MethodPut:
		p, created, err := t.Create(ctx, name, target.Jurisdiction)
		if created {
			return p.Tenant, http.StatusCreated, err
		}
		return p.Tenant, http.StatusOK, err
	}
	return nil, 0, sqlapi.Errorf(sqlapi.CodeMisuse, sqlapi.Invalid, "use GET /names, or GET, PUT or DELETE /names/NAME")
}
