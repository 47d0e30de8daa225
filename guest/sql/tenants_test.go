package sql

import (
	"database/sql"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"
)

// tenantHost gives one answer to each request, and records them.
type tenantHost struct {
	status   int
	answer   string
	requests []string
}

func newTenantHost(t *testing.T) *tenantHost {
	h, original := &tenantHost{status: http.StatusOK, answer: "{}"}, http.DefaultTransport
	http.DefaultTransport = h
	declarations.Store(nil)
	t.Cleanup(func() {
		http.DefaultTransport = original
		declarations.Store(nil)
	})
	return h
}

func (h *tenantHost) RoundTrip(r *http.Request) (*http.Response, error) {
	status, answer := http.StatusOK, `[{"name": "main", "file": "app.db"}, {"name": "tenants", "file": "data/sites", "many": true}]`
	if r.URL.String() != listAddress {
		status, answer = h.status, h.answer
		h.requests = append(h.requests, r.Method+" "+r.URL.String())
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(answer))}, nil
}

func TestDataSourceSelectsOneTenant(t *testing.T) {
	for dsn, want := range map[string]string{
		"tenants/acme":                      "POST http://acme.tenants.sql.internal/run",
		"tenants/a-1_?jurisdiction=eu":      "POST http://a-1_.tenants.sql.internal/run?jurisdiction=eu",
		"tenants/acme?jurisdiction=e%0Au":   "POST http://acme.tenants.sql.internal/run?jurisdiction=e%0Au",
		"file:./data/sites/acme.sqlite3":    "POST http://acme.tenants.sql.internal/run",
		"tenants":                           "(main at app.db, tenants/TENANT)",
		"main?jurisdiction=eu":              "only the database of a tenant",
		"main/acme":                         "no database",
		"tenants/":                          "invalid tenant name",
		"tenants/Acme":                      "invalid tenant name",
		"tenants/../app.db":                 "invalid tenant name",
		"data/sites/../../app.db":           "invalid tenant name",
		"data/sites/x/../acme.sqlite3":      "invalid tenant name",
		"file:tenants/main.sql.internal%23": "invalid tenant name",
	} {
		t.Run(dsn, func(t *testing.T) {
			h := newTenantHost(t)
			db, _ := sql.Open("perigee", dsn)
			defer db.Close()

			err := db.Ping()
			refused := err != nil && len(h.requests) == 0 && strings.Contains(err.Error(), want)
			if !refused && !slices.Equal(h.requests, []string{want}) {
				t.Errorf("got %q, %v; want %s", h.requests, err, want)
			}
		})
	}
}

func TestInvalidNamesOfTenantsAreNotSent(t *testing.T) {
	const tenants = Tenants("tenants")
	h, ctx := newTenantHost(t), t.Context()
	for _, name := range []string{"", "A", "-a", "a-", "_a", "a.b", "a/b", "..", "a?mode=ro", "a#", "a\n", "é", strings.Repeat("a", 64)} {
		_, errOpen := tenants.DataSource(name)
		_, errCreate := tenants.Create(ctx, name, "")
		_, errGet := tenants.Get(ctx, name)
		for _, err := range []error{errOpen, errCreate, errGet, tenants.Delete(ctx, name)} {
			if e, ok := errors.AsType[*Error](err); !ok || e.Reason != "invalid" || len(h.requests) > 0 {
				t.Fatalf("%q: got %v after %q", name, err, h.requests)
			}
		}
	}
}

func TestCatalogOfTenants(t *testing.T) {
	const tenants = Tenants("tenants")
	const acme = `{"name": "acme", "jurisdiction": "eu", "created": "2027-01-31T09:00:00Z"}`
	want := Tenant{"acme", "eu", time.Date(2027, 1, 31, 9, 0, 0, 0, time.UTC)}
	h, ctx := newTenantHost(t), t.Context()

	h.answer = acme
	for _, h.status = range []int{http.StatusCreated, http.StatusOK} {
		if created, err := tenants.Create(ctx, "acme", "eu"); err != nil || created != (h.status == http.StatusCreated) {
			t.Errorf("status %d: got %v, %v", h.status, created, err)
		}
	}
	if got, err := tenants.Get(ctx, "acme"); err != nil || got != want {
		t.Errorf("got %v, %v", got, err)
	}

	h.answer = `{"databases": [` + acme + `], "next": "acme"}`
	if got, next, err := tenants.List(ctx, "a&b", 1); err != nil || !slices.Equal(got, []Tenant{want}) || next != "acme" {
		t.Errorf("got %v, %q, %v", got, next, err)
	}

	h.status, h.answer = http.StatusNotFound, `{"results": [], "error": {"message": "absent", "code": 14, "reason": "not_found"}}`
	if e, ok := errors.AsType[*Error](tenants.Delete(ctx, "acme")); !ok || e.Reason != "not_found" {
		t.Errorf("got %v", e)
	}

	const names = " http://tenants.sql.internal/names"
	put := "PUT" + names + "/acme?jurisdiction=eu"
	if want := []string{put, put, "GET" + names + "/acme", "GET" + names + "?after=a%26b&limit=1", "DELETE" + names + "/acme"}; !slices.Equal(h.requests, want) {
		t.Errorf("got %q", h.requests)
	}
}
