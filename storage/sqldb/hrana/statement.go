package hrana

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// prepared is a statement that is ready to be sent.
type prepared struct {
	sqlapi.Statement
	sqlapi.Traits
	size     int  // the bytes of its text and its arguments
	readOnly bool // it begins a read-only transaction
	wantRows bool
}

// beginReadOnly matches an addition of libSQL to SQLite's grammar. SQLite would take READONLY for the transaction's name.
var beginReadOnly = regexp.MustCompile(`(?i)^BEGIN\s+(TRANSACTION\s+)?READONLY\b`)

func (p *prepared) endsTransaction() bool {
	if p.Verb == "ROLLBACK" {
		return !p.Partial
	}
	return p.Verb == "COMMIT" || p.Verb == "END"
}

// prepare checks and translates a statement. readOnly says that it would run in a read-only transaction.
func (st *stream) prepare(ctx context.Context, s *statement, readOnly bool) (*prepared, *Error) {
	if ctx.Err() != nil {
		return nil, errorf("SQLITE_INTERRUPT", "the request has ended")
	}
	if s == nil {
		return nil, errorf(codeProtocol, "the request has no stmt")
	}
	sql, e := st.text(s.source)
	if e != nil {
		return nil, e
	}
	p := &prepared{Statement: sqlapi.Statement{SQL: sql}, size: len(sql), wantRows: s.WantRows == nil || *s.WantRows}
	p.Add(sql)
	_, start := sqlapi.FirstToken(sql)
	switch {
	case p.Count == 0:
		return nil, errorf("SQL_NO_STATEMENT", "the SQL has no statement")
	case p.Count > 1:
		return nil, errorf("SQL_MANY_STATEMENTS", "the SQL has more than one statement: send a batch or a sequence")
	case readOnly && p.Writes && !p.Controls:
		return nil, errorf("SQLITE_READONLY", "attempt to write in a read-only transaction")
	case st.responseRoom < 0 && p.Verb != "ROLLBACK":
		return nil, errorf("RESPONSE_TOO_LARGE", "the statement was not run, because the response already has %d MiB", maxResponseBytes>>20)
	case p.Verb == "BEGIN" && beginReadOnly.MatchString(sql[start:]):
		p.SQL, p.readOnly = beginReadOnly.ReplaceAllString(sql[start:], "BEGIN DEFERRED"), true
	}
	return p, p.bind(s)
}

func (p *prepared) bind(s *statement) *Error {
	for _, arg := range s.Args {
		param, e := arg.parameter()
		if e != nil {
			return e
		}
		p.Params, p.size = append(p.Params, param), p.size+len(param)
	}
	p.Named = make(map[string]json.RawMessage, len(s.Named))
	for _, arg := range s.Named {
		param, e := arg.Value.parameter()
		if e != nil {
			return e
		}
		p.Named[arg.Name], p.size = param, p.size+len(arg.Name)+len(param)
	}
	return nil
}

// convert translates the result of a statement that has succeeded.
func (st *stream) convert(p *prepared, r *sqlapi.Result) (*result, *Error) {
	st.responseRoom -= headSize(r)
	out := &result{
		Columns:     columnsOf(r),
		Rows:        []json.RawMessage{},
		Affected:    r.Changes,
		RowsRead:    r.RowsRead,
		RowsWritten: r.TotalChanges,
		DurationMS:  r.DurationMS,
	}
	if p.Writes && !p.Controls {
		out.LastRowID = new(strconv.FormatInt(r.LastRowID, 10))
	}
	if !p.wantRows || len(r.Columns) == 0 {
		return out, nil
	}
	out.Rows = convertRows(r.Rows, &st.responseRoom)
	if st.responseRoom < 0 {
		return nil, errorf("RESPONSE_TOO_LARGE", "the statement has run and may be committed, but the response would exceed %d MiB: select fewer rows, for example with LIMIT", maxResponseBytes>>20)
	}
	return out, nil
}

// headSize estimates the size of a result in a response, without its rows.
func headSize(r *sqlapi.Result) (size int) {
	for _, name := range slices.Concat(r.Columns, r.Types, r.Params) {
		size += len(name) + len(`{"decltype":""}`)
	}
	return size
}
