package sqltool

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// IsTenant reports whether a database's name is that of a tenant, such as tenants/acme.
func IsTenant(name string) bool { return strings.Contains(name, "/") }

// Tenants returns a page of a declaration with many = true. The query has after and limit.
func (d Database) Tenants(ctx context.Context, query url.Values) (admin.TenantPage, error) {
	return d.call[admin.TenantPage](ctx, http.MethodGet, "tenants", query, nil)
}

// MigrationProgress says for each cell which tenants of a declaration lack migrations.
func (d Database) MigrationProgress(ctx context.Context) ([]sqlapi.CellMigrations, error) {
	return d.call[[]sqlapi.CellMigrations](ctx, http.MethodGet, "progress", nil, nil)
}

// Tenant describes a tenant's database.
func (d Database) Tenant(ctx context.Context) (admin.Tenant, error) {
	return d.call[admin.Tenant](ctx, http.MethodGet, "tenant", nil, nil)
}

// Create creates a tenant's database, unless it exists with that jurisdiction, which may be "".
func (d Database) Create(ctx context.Context, jurisdiction string) error {
	_, err := d.call[admin.Tenant](ctx, http.MethodPost, "create", url.Values{"jurisdiction": {jurisdiction}}, nil)
	return err
}

// Erase deletes a tenant's database with its history, and reports who still has it.
func (d Database) Erase(ctx context.Context) (admin.Erasure, error) {
	return d.call[admin.Erasure](ctx, http.MethodPost, "erase", nil, nil)
}

// Erasure repeats the report of Erase.
func (d Database) Erasure(ctx context.Context) (admin.Erasure, error) {
	return d.call[admin.Erasure](ctx, http.MethodGet, "erasure", nil, nil)
}
