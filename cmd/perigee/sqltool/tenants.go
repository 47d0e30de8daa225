package sqltool

import (
	"context"
	"errors"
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
	_, err := d.create(ctx, jurisdiction)
	return err
}

// CreateUndoably is Create. If the database is new, it returns the bookmark for EraseIfAt, and otherwise "".
func (d Database) CreateUndoably(ctx context.Context, jurisdiction string) (bookmark string, err error) {
	if tenant, err := d.create(ctx, jurisdiction); err != nil || !tenant.New {
		return "", err
	}
	return d.Bookmark(ctx, "")
}

func (d Database) create(ctx context.Context, jurisdiction string) (admin.Tenant, error) {
	return d.call[admin.Tenant](ctx, http.MethodPost, "create", url.Values{"jurisdiction": {jurisdiction}}, nil)
}

// Erase deletes a tenant's database with its history, and reports who still has it.
func (d Database) Erase(ctx context.Context) (admin.Erasure, error) {
	return d.call[admin.Erasure](ctx, http.MethodPost, "erase", nil, nil)
}

// EraseIfAt erases a tenant unless it has changed since a bookmark. The check and the erasure are two requests.
func (d Database) EraseIfAt(ctx context.Context, bookmark string) error {
	current, err := d.Bookmark(ctx, "")
	if err != nil {
		return err
	}
	if current != bookmark {
		return errors.New("something has written to it")
	}
	_, err = d.Erase(ctx)
	return err
}

// Erasure repeats the report of Erase.
func (d Database) Erasure(ctx context.Context) (admin.Erasure, error) {
	return d.call[admin.Erasure](ctx, http.MethodGet, "erasure", nil, nil)
}
