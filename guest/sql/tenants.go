package sql

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// maxNameLength is that of a label in a host name.
const maxNameLength = 63

// Tenants is the name of a declaration with many = true, which has one database for each tenant.
//
//	const tenants = perigeesql.Tenants("tenants") // [sql.tenants]
//
//	dsn, err := tenants.DataSource(name)
//	if err != nil {
//		return err
//	}
//	db, err := sql.Open("perigee", dsn)
//
// Its methods accept names from anyone. They return an *Error with the reason "invalid" unless a name has 1 to 63 lower-case
// letters, digits, - and _, starts with a letter or digit, and does not end with -. The reason for an unknown name is "not_found".
type Tenants string

// Tenant describes the database of a tenant.
type Tenant struct {
	Name         string    `json:"name"`
	Jurisdiction string    `json:"jurisdiction,omitempty"` // "" = none
	Created      time.Time `json:"created"`
}

// DataSource returns the data source name of a tenant's database, such as tenants/acme. Unlike a concatenation, it does not let the
// name add options. Opening a database never creates it. With "?jurisdiction=eu" appended, statements fail unless the database has
// that jurisdiction.
func (t Tenants) DataSource(name string) (string, error) {
	if err := checkName(name); err != nil {
		return "", err
	}
	return string(t) + "/" + name, nil
}

// Create creates and migrates a database, and reports whether it is new. The jurisdiction may be "". If the database exists with
// another one, the error has the reason "conflict".
func (t Tenants) Create(ctx context.Context, name, jurisdiction string) (created bool, err error) {
	if err := checkName(name); err != nil {
		return false, err
	}
	status, err := t.call(ctx, http.MethodPut, "/"+name+jurisdictionQuery(jurisdiction), new(Tenant))
	return status == http.StatusCreated, err
}

// Get describes a database.
func (t Tenants) Get(ctx context.Context, name string) (tenant Tenant, err error) {
	if err = checkName(name); err == nil {
		_, err = t.call(ctx, http.MethodGet, "/"+name, &tenant)
	}
	return tenant, err
}

// List returns up to limit databases whose names follow after, in order. A limit of 0 means 100. next is the value of after for
// the next page, or "" on the last one.
func (t Tenants) List(ctx context.Context, after string, limit int) (tenants []Tenant, next string, err error) {
	query := "?after=" + url.QueryEscape(after)
	if limit != 0 {
		query += "&limit=" + strconv.Itoa(limit)
	}

	var page struct {
		Databases []Tenant `json:"databases"`
		Next      string   `json:"next"`
	}
	_, err = t.call(ctx, http.MethodGet, query, &page)
	return page.Databases, page.Next, err
}

// Delete erases a database with its history.
func (t Tenants) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	_, err := t.call(ctx, http.MethodDelete, "/"+name, new(Tenant))
	return err
}

// call sends a request to the catalog, and decodes the response into result.
func (t Tenants) call(ctx context.Context, method, pathAndQuery string, result any) (status int, err error) {
	if err := checkName(string(t)); err != nil {
		return 0, err
	}
	status, body, err := send(ctx, method, "http://"+string(t)+hostSuffix+"/names"+pathAndQuery, nil)
	if err != nil {
		return 0, fmt.Errorf("sql %s: %w", t, err)
	}

	if status == http.StatusOK || status == http.StatusCreated {
		return status, json.Unmarshal(body, result)
	}
	if answer, _ := parseResponse(body); answer.Error != nil {
		return status, answer.Error
	}
	return status, errUnexpected(status, body)
}

func jurisdictionQuery(jurisdiction string) string {
	if jurisdiction == "" {
		return ""
	}
	return "?jurisdiction=" + url.QueryEscape(jurisdiction)
}

// checkName must precede each use of a name in a URL, which the node would otherwise read differently.
func checkName(name string) error {
	if isValidName(name) {
		return nil
	}

	const misuse = 21 // SQLITE_MISUSE
	return &Error{
		Message:      fmt.Sprintf("invalid tenant name %.80q: use 1 to 63 lower-case letters, digits, - and _, starting with a letter or digit and not ending with -", name),
		Code:         misuse,
		ExtendedCode: misuse,
		Reason:       "invalid",
	}
}

func isValidName(name string) bool {
	if name == "" || len(name) > maxNameLength {
		return false
	}

	const alphanumeric = "abcdefghijklmnopqrstuvwxyz0123456789"
	hasValidEnds := strings.Contains(alphanumeric, name[:1]) && !strings.HasSuffix(name, "-")
	return hasValidEnds && strings.Trim(name, alphanumeric+"-_") == ""
}
