package pagefile

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

// The primary of a tenant's database is the leader of its cell. It checks each transaction as it would a call of package sqldb, so
// a file that stays open notices a move, an erasure or an import. Its pages never enter the node's cache, where they would outlast
// an erasure.

// Tenants finds and migrates the databases of one declaration. See sqldb.Tenants, which implements it.
type Tenants interface {
	Route(ctx context.Context, name string, attempt func(p tenant.Place, schema uint64) (isOutdated bool, err error)) error
	Origin(context.Context) perigee.Region
}

// tenantOpening is the part of an opening that selects the database of a tenant.
type tenantOpening struct {
	Address *tenant.Address `json:"address"`
	Schema  uint64          `json:"schema,omitempty"` // the pagedb.File.Schema that has the guest's migrations; 0 = any
	Origin  perigee.Region  `json:"origin,omitempty"` // for which the transactions count
}

// OpenTenant is Open for one database of [sql.declared], which has many = true. An unknown name makes File.Begin fail with the
// *sqlapi.Error of package tenant.
func (s *Session) OpenTenant(tenants Tenants, declared, name string) *File {
	m := s.manifest
	f := &File{
		session: s,
		target:  target{m.Name, manifest.StoredName(m.SQL, declared)},
		options: s.options,
		tenants: tenants,
		tenant:  name,
	}
	f.options.MaxSize = int64(m.SQL[declared].Size)
	return f
}

// Cell returns the group in which the latest transaction has begun.
func (f *File) Cell() group.Key {
	f.session.mu.Lock()
	defer f.session.mu.Unlock()
	return f.key()
}

func (f *File) key() group.Key { return group.Key{Function: f.target.function, Cell: f.cell} }

// connectToTenant is connect for a database whose cell is not known.
func (f *File) connectToTenant(write bool) (result error) {
	ctx := f.session.ctx
	origin := f.tenants.Origin(ctx)

	err := f.tenants.Route(ctx, f.tenant, func(p tenant.Place, schema uint64) (isOutdated bool, err error) {
		f.cell = p.Cell.Cell
		result = f.connect(write, &tenantOpening{Address: p.Address(), Schema: schema, Origin: origin})
		if f.link != nil && !needsOtherPlace(result) { // the cell has answered, if only that the lock is taken
			return false, nil
		}

		f.disconnect()
		if errors.Is(result, pagedb.ErrOtherSchema) {
			return true, nil
		}
		return false, result
	})
	if err != nil {
		return tenant.AsError(err)
	}
	return result
}

// needsOtherPlace reports whether a transaction could not begin because the database of a tenant is not as it was found.
func needsOtherPlace(err error) bool {
	_, redirected := errors.AsType[*tenant.Redirect](err)
	return redirected || errors.Is(err, pagedb.ErrOtherSchema)
}

// openTenant returns the file of a tenant at the leader of a cell.
func (s *Service) openTenant(g *replica.Group, o opening) (*primaryFile, error) {
	database, err := o.Tenant.Address.Database()
	if err != nil {
		return nil, err
	}
	catalog, options := s.cfg.Catalog(), o.Options
	options.MustExist = true
	file := s.set.Open(g, database, options)

	begin := func(ctx context.Context, write bool) (err error) {
		if options.Epoch, err = catalog.Admit(ctx, g, o.Tenant.Address); err == nil {
			file.SetOptions(options)
			err = file.Begin(ctx, write)
		}
		if redirect := catalog.Explain(g, o.Tenant.Address, err); redirect != nil {
			return redirect
		}
		if err != nil {
			return err
		}

		if schema := o.Tenant.Schema; schema != 0 && schema != file.Schema() {
			file.End()
			return pagedb.ErrOtherSchema
		}
		catalog.Count(g, o.Tenant.Address, o.Tenant.Origin)
		return nil
	}
	return &primaryFile{file: file, beginFile: begin}, nil
}
