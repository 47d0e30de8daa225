package hrana

import (
	"context"
	"time"

	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

const (
	maxStoredBytes = 64 << 20 // limits the SQL texts of a Server
	storedOverhead = 64       // the memory of a stored text besides its bytes

	// abandonedAfter is when a stream may be replaced although its client has not ended its transaction.
	abandonedAfter = time.Minute
)

// stream is a client's connection.
type stream struct {
	server   *Server
	database string
	conn     Conn // nil once the stream is closed
	stored   map[int32]string

	// inTransaction stays set after a limit or a failover has ended the transaction, until the client ends it too. Its
	// further statements then fail instead of committing alone.
	inTransaction bool
	readOnly      bool // the transaction began with READONLY
	responseRoom  int  // the bytes that are left for results in the current response

	usedAt time.Time
	expiry *time.Timer
}

func (st *stream) isReplaceable() bool {
	return !st.inTransaction || time.Since(st.usedAt) > abandonedAfter
}

func (st *stream) close() {
	if st.conn != nil {
		st.conn.Close()
		st.conn = nil
	}
	for id := range st.stored {
		st.forget(id)
	}
}

// handle answers one request of a pipeline.
func (st *stream) handle(ctx context.Context, req *request) (resp *response, e *Error) {
	if st.conn == nil {
		return nil, errorf("STREAM_CLOSED", "the stream is closed")
	}
	resp = &response{Type: req.Type}
	switch req.Type {
	case "execute":
		out := st.runSteps(ctx, []step{{Stmt: req.Stmt}})
		resp.Result, e = out.Results[0], out.Errors[0]
	case "batch":
		resp.Result, e = st.runBatch(ctx, req.Batch)
	case "sequence":
		e = st.runScript(ctx, req.source)
	case "describe":
		resp.Result, e = st.describe(ctx, req.source)
	case "store_sql":
		e = st.store(req.source)
	case "close_sql":
		if req.ID == nil {
			return nil, errorf(codeProtocol, "close_sql needs sql_id")
		}
		st.forget(*req.ID)
	case "get_autocommit":
		resp.Autocommit = new(!st.inTransaction)
	case "close":
		st.close()
	default:
		e = errorf("UNSUPPORTED", "the request type %.40q is not supported", req.Type)
	}
	return resp, e
}

func (st *stream) store(s source) *Error {
	if s.ID == nil || s.SQL == nil {
		return errorf(codeProtocol, "store_sql needs sql and sql_id")
	}
	if _, taken := st.stored[*s.ID]; taken {
		return errorf(codeProtocol, "the sql_id %d is in use", *s.ID)
	}
	if st.stored == nil {
		st.stored = map[int32]string{}
	}
	st.stored[*s.ID] = *s.SQL
	total := st.server.storedBytes.Add(int64(len(*s.SQL) + storedOverhead))
	if total > maxStoredBytes {
		st.forget(*s.ID)
		return errorf("SQL_STORE_TOO_MANY", "the open streams have stored %d MiB of SQL: close some", maxStoredBytes>>20)
	}
	return nil
}

func (st *stream) forget(id int32) {
	if sql, ok := st.stored[id]; ok {
		delete(st.stored, id)
		st.server.storedBytes.Add(-int64(len(sql) + storedOverhead))
	}
}

func (st *stream) text(s source) (string, *Error) {
	switch {
	case (s.SQL == nil) == (s.ID == nil):
		return "", errorf(codeProtocol, "give either sql or sql_id")
	case s.SQL != nil:
		return *s.SQL, nil
	}
	sql, ok := st.stored[*s.ID]
	if !ok {
		return "", errorf(codeProtocol, "no SQL is stored under the sql_id %d", *s.ID)
	}
	return sql, nil
}

// runScript runs the statements of a script until one fails.
func (st *stream) runScript(ctx context.Context, s source) *Error {
	script, e := st.text(s)
	var steps []step
	for token, _ := sqlapi.FirstToken(script); token != ""; token, _ = sqlapi.FirstToken(script) {
		if len(steps) == maxSteps {
			return errTooManySteps()
		}
		end := sqlapi.StatementEnd(script)
		next := step{Stmt: &statement{source: source{SQL: new(script[:end])}, WantRows: new(false)}}
		if len(steps) > 0 {
			next.Condition = &condition{Type: "ok", Step: new(len(steps) - 1)}
		}
		steps, script = append(steps, next), script[end:]
	}
	for _, failure := range st.runSteps(ctx, steps).Errors {
		if failure != nil {
			return failure
		}
	}
	return e
}

func (st *stream) describe(ctx context.Context, s source) (*description, *Error) {
	p, e := st.prepare(ctx, &statement{source: s}, false)
	if e != nil {
		return nil, e
	}
	resp := st.conn.Run(ctx, &sqlapi.Request{Statements: []sqlapi.Statement{p.Statement}, Describe: true})
	if resp.Error != nil {
		return nil, errorOf(resp.Error)
	}
	r := &resp.Results[0]
	st.responseRoom -= headSize(r)
	d := &description{
		Params:   make([]parameter, len(r.Params)),
		Columns:  columnsOf(r),
		Explain:  p.Verb == "EXPLAIN",
		ReadOnly: r.ReadOnly,
	}
	for i, name := range r.Params {
		if name != "" {
			d.Params[i].Name = &name
		}
	}
	return d, nil
}
