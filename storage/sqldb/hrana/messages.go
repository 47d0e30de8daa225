package hrana

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// message is the body of a request to any endpoint. The protocol requires that unknown fields are ignored.
type message struct {
	Baton    string     `json:"baton"`
	Requests []request  `json:"requests"`
	Batch    *batch     `json:"batch"`
	Stmt     *statement `json:"stmt"`
}

type request struct {
	Type  string     `json:"type"`
	Stmt  *statement `json:"stmt"`
	Batch *batch     `json:"batch"`
	source
}

// source is a SQL text, or the number under which the stream has stored one.
type source struct {
	SQL *string `json:"sql"`
	ID  *int32  `json:"sql_id"`
}

type statement struct {
	source
	Args  []value `json:"args"`
	Named []struct {
		Name  string `json:"name"`
		Value value  `json:"value"`
	} `json:"named_args"`
	WantRows *bool `json:"want_rows"` // nil = true
}

type batch struct {
	Steps []step `json:"steps"`
}

type step struct {
	Condition *condition `json:"condition"`
	Stmt      *statement `json:"stmt"`
}

type responseHead struct {
	Baton   *string        `json:"baton"`
	BaseURL *string        `json:"base_url"`
	Results []streamResult `json:"results,omitzero"`
}

type streamResult struct {
	Type     string    `json:"type"`
	Response *response `json:"response,omitempty"`
	Error    *Error    `json:"error,omitempty"`
}

type response struct {
	Type       string `json:"type"`
	Result     any    `json:"result,omitempty"`
	Autocommit *bool  `json:"is_autocommit,omitempty"`
}

// batchResult has two nils for a step that was skipped.
type batchResult struct {
	Results []*result `json:"step_results"`
	Errors  []*Error  `json:"step_errors"`
}

type result struct {
	Columns     []column          `json:"cols"`
	Rows        []json.RawMessage `json:"rows"`
	Affected    int64             `json:"affected_row_count"`
	LastRowID   *string           `json:"last_insert_rowid"`
	RowsRead    int64             `json:"rows_read"`
	RowsWritten int64             `json:"rows_written"`
	DurationMS  float64           `json:"query_duration_ms"`
}

type column struct {
	Name string  `json:"name"`
	Type *string `json:"decltype"`
}

type description struct {
	Params   []parameter `json:"params"`
	Columns  []column    `json:"cols"`
	Explain  bool        `json:"is_explain"`
	ReadOnly bool        `json:"is_readonly"`
}

type parameter struct {
	Name *string `json:"name"`
}

// Error is a failure of a statement, or of a whole request.
type Error struct {
	Message string `json:"message"`
	Code    string `json:"code"`
	Status  int    `json:"-"` // the status of a failed request; 0 = 400
}

const codeProtocol = "PROTOCOL_ERROR"

func errorf(code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// errorOf keeps SQLite's code, unless the client must know what became of its transaction.
func errorOf(e *sqlapi.Error) *Error {
	switch e.Reason {
	case sqlapi.Unavailable, sqlapi.UnknownOutcome, sqlapi.TransactionLost:
		return &Error{Code: strings.ToUpper(e.Reason), Message: e.Message}
	}
	return &Error{Code: e.Name, Message: e.Message}
}

func (e *Error) withStatus(status int) *Error {
	e.Status = status
	return e
}

// Response returns the answer to a request that has failed as a whole.
func (e *Error) Response() (status int, body []byte) {
	return cmp.Or(e.Status, http.StatusBadRequest), encode(e)
}
