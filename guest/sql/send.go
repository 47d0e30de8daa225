package sql

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync/atomic"
)

const (
	hostSuffix  = ".sql.internal"
	listAddress = "http://list" + hostSuffix + "/databases"
)

// request is the body of POST /run. docs/reference/sql-api.md describes the API.
type request struct {
	Statement   boundStatement
	Connection  string
	Transaction bool
	Pragmas     map[string]int
	Types       bool
}

type boundStatement struct {
	SQL    string
	Params []json.RawMessage
	Named  map[string]json.RawMessage
}

type response struct {
	Results     []result
	Error       *Error
	Transaction bool
	Snapshot    bool
	Pragmas     map[string]int
}

type result struct {
	Columns   []string
	Types     []string
	Rows      [][]json.RawMessage
	Changes   int64
	LastRowID int64
}

func (r *result) LastInsertId() (int64, error) { return r.LastRowID, nil }
func (r *result) RowsAffected() (int64, error) { return r.Changes, nil }

// post sends statements to a database. reached reports whether the answer describes the state of the connection.
func post(ctx context.Context, address string, r request) (answer response, reached bool, err error) {
	status, body, err := send(ctx, http.MethodPost, address, r.appendJSON(make([]byte, 0, 256)))
	if err != nil {
		return answer, false, err
	}

	answer, err = parseResponse(body)
	if err != nil || (status != http.StatusOK && answer.Error == nil) {
		err = errUnexpected(status, body)
	}
	return answer, status == http.StatusOK, err
}

func errUnexpected(status int, body []byte) error {
	return fmt.Errorf("unexpected response with status %d: %.200s", status, bytes.TrimSpace(body))
}

// exchanger is the transport of package outbound, unless the program has replaced that or has an earlier version of it.
type exchanger interface {
	Exchange(ctx context.Context, head string, body []byte, blocking bool) (string, []byte, error)
}

func send(ctx context.Context, method, address string, body []byte) (status int, answer []byte, err error) {
	if t, ok := http.DefaultTransport.(exchanger); ok {
		// A statement may wait for another goroutine's transaction. The node has the list of databases at hand.
		blocking := address == listAddress
		head, answer, err := t.Exchange(ctx, method+" "+address+"\ncontent-length: "+strconv.Itoa(len(body))+"\n", body, blocking)
		code, _, _ := strings.Cut(head, " ")
		status, _ = strconv.Atoi(code) // there is none after an error
		return status, answer, err
	}

	r, err := http.NewRequestWithContext(ctx, method, address, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	answer, err = io.ReadAll(resp.Body)
	return resp.StatusCode, answer, err
}

type declaration struct {
	Name, File string
	Many       bool // there is a database for each tenant, and File is their folder
}

func (d declaration) hasFile(name string) bool {
	return d.File != "" && path.Join("/", d.File) == path.Join("/", name)
}

// tenantIn returns what follows NAME/ or FOLDER/ in a path. It does not clean that part, so ".." cannot select another database.
func (d declaration) tenantIn(name string) (tenant string, ok bool) {
	for i := 0; d.Many && i < len(name); i++ {
		switch {
		case name[i] != '/':
		case d.hasFile(name[:i]):
			return strings.TrimSuffix(name[i+1:], ".sqlite3"), true
		case name[:i] == d.Name:
			return name[i+1:], true
		}
	}
	return "", false
}

// declarations caches the databases of the manifest, which cannot change while the program runs.
var declarations atomic.Pointer[[]declaration]

// findDatabase returns the name of the database that has a name or a file, which is NAME/TENANT for a tenant. The working directory is the root.
func findDatabase(name string) (string, error) {
	declare := func() string { return fmt.Sprintf("add [sql.main] with file = %q to perigee.toml", path.Clean(name)) }
	if declarations.Load() == nil {
		var list []declaration
		status, body, err := send(context.Background(), http.MethodGet, listAddress, nil)
		if err == nil && status != http.StatusNotFound {
			list, err = parseDeclarations(body)
		}

		// The host refuses every request of a function that has neither stores nor outbound rules.
		if err != nil && strings.Contains(err.Error(), "outbound is not allowed") {
			return "", fmt.Errorf("sql: the function has no database %q: %s", name, declare())
		}
		if err != nil {
			return "", fmt.Errorf("sql: cannot list the function's databases; if it has none, %s: %w", declare(), err)
		}
		declarations.Store(&list)
	}

	for _, d := range *declarations.Load() {
		if tenant, ok := d.tenantIn(name); ok {
			return Tenants(d.Name).DataSource(tenant)
		}
	}

	var known []string
	for _, d := range *declarations.Load() {
		switch {
		case d.Many:
			known = append(known, d.Name+"/TENANT")
		case d.Name == name || d.hasFile(name):
			return d.Name, nil
		default:
			known = append(known, strings.TrimSuffix(d.Name+" at "+d.File, " at "))
		}
	}

	advice := declare()
	if len(known) > 0 {
		advice = fmt.Sprintf("open one of its databases (%s), or set file = %q in a [sql.NAME] table of perigee.toml", strings.Join(known, ", "), path.Clean(name))
	}
	return "", fmt.Errorf("sql: the function has no database %q: %s", name, advice)
}
