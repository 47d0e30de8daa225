// Package sqlapi defines the messages of the SQL service: the JSON that guests exchange with NAME.sql.internal, which
// docs/reference/sql-api.md describes, and migrations. It runs no SQL.
package sqlapi

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// Request is one call on a connection.
type Request struct {
	Statements []Statement `json:"statements"`
	Atomic     bool        `json:"atomic,omitempty"` // an error undoes all statements
	Each       bool        `json:"each,omitempty"`   // every statement of a script has its own Result
	Types      bool        `json:"types,omitempty"`  // return the declared types of the columns
	Objects    bool        `json:"objects,omitempty"`
	D1         bool        `json:"d1,omitempty"`       // bind numbers as REAL, and return blobs as arrays of bytes
	Describe   bool        `json:"describe,omitempty"` // the statements are prepared, but not run

	Connection  string         `json:"connection,omitempty"`  // any name; it lasts for the guest's request
	Transaction bool           `json:"transaction,omitempty"` // fail unless a transaction is open
	Pragmas     map[string]int `json:"pragmas,omitempty"`     // settings of the connection
	Close       bool           `json:"close,omitempty"`       // instead of statements: end the guest's connection

	Replica  bool   `json:"replica,omitempty"`  // a local replica may answer reads
	Bookmark string `json:"bookmark,omitempty"` // the version that such a replica must have reached

	Jurisdiction string `json:"-"` // fail unless the tenant's database has it; "" = any
}

// Statement is a statement or a script, with its parameters in the form that DecodeValue reads.
type Statement struct {
	SQL    string                     `json:"sql"`
	Params []json.RawMessage          `json:"params,omitempty"`
	Named  map[string]json.RawMessage `json:"named,omitempty"`
}

// Response answers a Request. After an error, Results has the statements before the one that failed.
type Response struct {
	Results     []Result       `json:"results,omitempty"`
	Error       *Error         `json:"error,omitempty"`
	Transaction bool           `json:"transaction"`        // a transaction is open
	Snapshot    bool           `json:"snapshot,omitempty"` // that transaction does not have the write lock
	Pragmas     map[string]int `json:"pragmas,omitempty"`  // the settings that differ from their defaults
	Bookmark    string         `json:"bookmark,omitempty"`
	Size        int64          `json:"size"`    // of the database, in bytes
	Primary     bool           `json:"primary"` // false if a replica has answered
	Region      string         `json:"region,omitempty"`
}

// Result is the outcome of one statement.
type Result struct {
	Columns      []string        `json:"columns"`
	Types        []string        `json:"types,omitempty"`
	Rows         json.RawMessage `json:"rows,omitempty"`
	Changes      int64           `json:"changes"`       // rows that the statement itself has changed
	TotalChanges int64           `json:"total_changes"` // includes triggers and foreign key actions
	LastRowID    int64           `json:"last_row_id"`
	RowsRead     int64           `json:"rows_read"` // an estimate: the rows returned, or those scanned without an index
	Changed      bool            `json:"changed"`   // rows or the schema
	DurationMS   float64         `json:"duration_ms"`

	// These fields answer Describe.
	Params   []string `json:"params,omitempty"` // a plain ? has the name ""
	ReadOnly bool     `json:"read_only,omitempty"`
}

// Values decodes Rows, unless they are objects.
func (r *Result) Values() ([][]any, error) {
	var raw [][]json.RawMessage
	if len(r.Rows) > 0 {
		if err := json.Unmarshal(r.Rows, &raw); err != nil {
			return nil, fmt.Errorf("decode rows: %w", err)
		}
	}
	rows := make([][]any, len(raw))
	for i, row := range raw {
		for _, text := range row {
			v, err := DecodeValue(text)
			if err != nil {
				return nil, err
			}
			rows[i] = append(rows[i], v)
		}
	}
	return rows, nil
}

// AppendJSON appends the response as JSON. Unlike json.Marshal, it does not parse the rows again.
func (r *Response) AppendJSON(b []byte) []byte {
	if size := r.rowBytes(); size > cap(b) { // large rows are copied only once
		b = slices.Grow(b, size+fieldsBytes*(len(r.Results)+1))
	}

	b = append(b, `{"results":[`...)
	for i, result := range r.Results {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, `{"rows":`...)
		b = append(b, result.Rows...)
		if len(result.Rows) == 0 {
			b = append(b, "[]"...)
		}
		result.Rows = nil
		b = appendFields(b, result)
	}
	rest := *r
	rest.Results = nil
	return appendFields(append(b, ']'), rest)
}

// fieldsBytes is enough for the other fields of most results.
const fieldsBytes = 512

func (r *Response) rowBytes() (size int) {
	for i := range r.Results {
		size += len(r.Results[i].Rows)
	}
	return size
}

// appendFields ends an object with the fields of a struct.
func appendFields(b []byte, v any) []byte {
	fields, _ := json.Marshal(v) // its types always encode
	return append(append(b, ','), fields[1:]...)
}

// Tenant describes the database of one tenant.
type Tenant struct {
	Name         string    `json:"name"`
	Jurisdiction string    `json:"jurisdiction,omitempty"`
	Created      time.Time `json:"created"`
}

// TenantPage is a part of a catalog, sorted by name.
type TenantPage struct {
	Databases []Tenant `json:"databases"`
	Next      string   `json:"next,omitempty"` // the argument after for the next page; "" at the end
}

// Error is a failed statement or call.
type Error struct {
	Message      string `json:"message"`
	Code         int    `json:"code"` // SQLite's result code
	ExtendedCode int    `json:"extended_code"`
	Name         string `json:"name"` // such as SQLITE_CONSTRAINT
	ExtendedName string `json:"extended_name"`
	Statement    int    `json:"statement"`        // index in Request.Statements
	Start        int    `json:"start"`            // of the failed statement within a script, in bytes
	Offset       int    `json:"offset"`           // of the offending token, in bytes of the SQL; -1 if unknown
	Reason       string `json:"reason,omitempty"` // "" for an ordinary error of SQLite
}

// The values of Error.Reason.
const (
	Invalid         = "invalid"
	Forbidden       = "forbidden"
	NotFound        = "not_found"
	Conflict        = "conflict"         // a tenant's database has another jurisdiction
	Limit           = "limit"            // time, fuel, memory or size
	Unavailable     = "unavailable"      // the call had no effect, so it is safe to repeat
	UnknownOutcome  = "unknown_outcome"  // a write may have been committed
	TransactionLost = "transaction_lost" // the open transaction was rolled back
)

// The result codes of SQLite that the service uses for its own errors.
const (
	CodeError     = 1
	CodeAbort     = 4
	CodeBusy      = 5
	CodeNoMem     = 7
	CodeReadOnly  = 8
	CodeInterrupt = 9
	CodeIOErr     = 10
	CodeFull      = 13
	CodeCantOpen  = 14
	CodeTooBig    = 18
	CodeMisuse    = 21
	CodeAuth      = 23
	CodeRange     = 25

	CodeBusySnapshot = 517
)

// Errorf returns an Error with a result code, which may be an extended one.
func Errorf(code int, reason, format string, args ...any) *Error {
	e := &Error{Message: fmt.Sprintf(format, args...), Code: code & 0xff, ExtendedCode: code, Offset: -1, Reason: reason}
	e.Name = "SQLITE_" + strconv.Itoa(e.Code)
	if e.Code < len(codeNames) {
		e.Name = "SQLITE_" + codeNames[e.Code]
	}
	e.ExtendedName = e.Name
	if extendedNames[code] != "" {
		e.ExtendedName += "_" + extendedNames[code]
	}
	return e
}

func (e *Error) Error() string { return e.Message }

var codeNames = []string{
	"OK", "ERROR", "INTERNAL", "PERM", "ABORT", "BUSY", "LOCKED", "NOMEM", "READONLY", "INTERRUPT", "IOERR", "CORRUPT", "NOTFOUND", "FULL",
	"CANTOPEN", "PROTOCOL", "EMPTY", "SCHEMA", "TOOBIG", "CONSTRAINT", "MISMATCH", "MISUSE", "NOLFS", "AUTH", "FORMAT", "RANGE", "NOTADB",
}

// extendedNames has the extended codes that a program can act on.
var extendedNames = map[int]string{
	257: "MISSING_COLLSEQ", 267: "VTAB", 516: "ROLLBACK", 517: "SNAPSHOT", 275: "CHECK", 787: "FOREIGNKEY", 1043: "FUNCTION", 1299: "NOTNULL",
	1555: "PRIMARYKEY", 1811: "TRIGGER", 2067: "UNIQUE", 2323: "VTAB", 2579: "ROWID", 2835: "PINNED", 3091: "DATATYPE",
}
