package sql

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
)

// request is the body of POST /run. docs/reference/sql-api.md describes the API.
type request struct {
	Statements  []boundStatement `json:"statements"`
	Connection  string           `json:"connection"`
	Transaction bool             `json:"transaction,omitempty"`
	Pragmas     map[string]int   `json:"pragmas,omitempty"`
	Types       bool             `json:"types,omitempty"`
}

type boundStatement struct {
	SQL    string                     `json:"sql"`
	Params []json.RawMessage          `json:"params,omitempty"`
	Named  map[string]json.RawMessage `json:"named,omitempty"`
}

type response struct {
	Results     []result       `json:"results"`
	Error       *Error         `json:"error"`
	Transaction bool           `json:"transaction"`
	Snapshot    bool           `json:"snapshot"`
	Pragmas     map[string]int `json:"pragmas"`
}

type result struct {
	Columns   []string            `json:"columns"`
	Types     []string            `json:"types"`
	Rows      [][]json.RawMessage `json:"rows"`
	Changes   int64               `json:"changes"`
	LastRowID int64               `json:"last_row_id"`
}

func (r *result) LastInsertId() (int64, error) { return r.LastRowID, nil }
func (r *result) RowsAffected() (int64, error) { return r.Changes, nil }

// post sends statements to a database. reached reports whether the answer describes the state of the connection.
func post(ctx context.Context, database string, r request) (answer response, reached bool, err error) {
	body, err := json.Marshal(r)
	if err != nil {
		return answer, false, err
	}
	status, body, err := send(ctx, http.MethodPost, "http://"+database+".sql.internal/run", body)
	if err == nil && (json.Unmarshal(body, &answer) != nil || (status != http.StatusOK && answer.Error == nil)) {
		err = fmt.Errorf("unexpected response with status %d: %.200s", status, bytes.TrimSpace(body))
	}
	return answer, status == http.StatusOK, err
}

func send(ctx context.Context, method, address string, body []byte) (status int, answer []byte, err error) {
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

type declaration struct{ Name, File string }

// declarations caches the databases of the manifest, which cannot change while the program runs.
var declarations atomic.Pointer[[]declaration]

// findDatabase returns the name of the database that has a name or a file. The working directory is the root.
func findDatabase(name string) (string, error) {
	advice := fmt.Sprintf("add [sql.main] with file = %q to perigee.toml", path.Clean(name))
	if declarations.Load() == nil {
		var list []declaration
		status, body, err := send(context.Background(), http.MethodGet, "http://list.sql.internal/databases", nil)
		if err == nil && status != http.StatusNotFound {
			err = json.Unmarshal(body, &list)
		}

		// The host refuses every request of a function that has neither stores nor outbound rules.
		if err != nil && strings.Contains(err.Error(), "outbound is not allowed") {
			return "", fmt.Errorf("sql: the function has no database %q: %s", name, advice)
		}
		if err != nil {
			return "", fmt.Errorf("sql: cannot list the function's databases; if it has none, %s: %w", advice, err)
		}
		declarations.Store(&list)
	}
	var known []string
	for _, d := range *declarations.Load() {
		if d.Name == name || (d.File != "" && path.Join("/", d.File) == path.Join("/", name)) {
			return d.Name, nil
		}
		known = append(known, strings.TrimSuffix(d.Name+" at "+d.File, " at "))
	}
	if len(known) > 0 {
		advice = fmt.Sprintf("open one of its databases (%s), or set file = %q in a [sql.NAME] table of perigee.toml", strings.Join(known, ", "), path.Clean(name))
	}
	return "", fmt.Errorf("sql: the function has no database %q: %s", name, advice)
}
