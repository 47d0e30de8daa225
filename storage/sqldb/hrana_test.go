package sqldb

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

// libsqlClient is a stream of a container, whose calls belong to no request.
type libsqlClient struct {
	t         *testing.T
	ctx       context.Context
	transport *Transport
	baton     string
	calls     int // the calls to the primary
}

func (w *world) libsql(m *perigee.Manifest, on perigee.NodeID) *libsqlClient {
	c := &libsqlClient{t: w.t, ctx: w.t.Context(), transport: w.nodes[on].Transport(&perigee.Revision{Manifest: *m})}
	c.transport.Trace = func(context.Context, string) func() { return func() { c.calls++ } }
	w.t.Cleanup(c.transport.streams.Close)
	return c
}

func (c *libsqlClient) post(path, fields string) string {
	body := fmt.Sprintf(`{"baton": %q, %s}`, c.baton, fields)
	resp, err := c.transport.RoundTrip(httptest.NewRequestWithContext(c.ctx, "POST", "http://main.sql.internal"+path, strings.NewReader(body)))
	if err != nil {
		return err.Error()
	}
	text, _ := io.ReadAll(resp.Body) // it is in memory
	var head struct{ Baton string }
	if err := json.NewDecoder(strings.NewReader(string(text))).Decode(&head); err != nil {
		c.t.Errorf("%s: %v", text, err)
	}
	c.baton = head.Baton
	return string(text)
}

func (c *libsqlClient) expect(requests, want string) {
	c.t.Helper()
	if got := c.post("/v3/pipeline", `"requests": [`+requests+`]`); !strings.Contains(got, want) {
		c.t.Errorf("%.200s\n got %.600s\nwant %s", requests, got, want)
	}
}

func execute(sql string) string { return fmt.Sprintf(`{"type": "execute", "stmt": {"sql": %q}}`, sql) }

// chain returns a batch as libSQL's clients send it.
func chain(statements ...string) string {
	steps := []string{`{"stmt": {"sql": "BEGIN IMMEDIATE"}}`}
	for i, sql := range append(statements, "COMMIT") {
		steps = append(steps, fmt.Sprintf(`{"condition": {"type": "ok", "step": %d}, "stmt": {"sql": %q}}`, i, sql))
	}
	return fmt.Sprintf(`{"type": "batch", "batch": {"steps": [%s, {"condition": {"type": "not", "cond": {"type": "ok", "step": %d}}, "stmt": {"sql": "ROLLBACK"}}]}}`,
		strings.Join(steps, ","), len(steps)-1)
}

const succeeded = `"type":"ok"`

func TestHranaAnswersEveryKindOfRequest(t *testing.T) {
	w := newWorld(t, "fra")
	c := w.libsql(&shop, "fra")
	values := `[{"type":"null"},{"type":"integer","value":"-9223372036854775808"},{"type":"float","value":1.0},{"type":"text","value":"a\"],é"},{"type":"blob","base64":"AP8"},{"type":"blob","base64":""}]`
	for _, step := range [][2]string{
		{`{"type": "execute", "stmt": {"sql": "SELECT ?, ?, ?, ?, ?, ?", "args": ` + values + `}}`, values},
		{`{"type": "execute", "stmt": {"sql": "SELECT :a", "named_args": [{"name": "a", "value": {"type": "integer", "value": "7"}}]}}`, `"value":"7"`},
		{`{"type": "execute", "stmt": {"sql": "SELECT ?", "args": [{"type": "integer", "value": "1.5"}]}}`, "ARGS_INVALID"},
		{`{"type": "store_sql", "sql_id": 1, "sql": "INSERT INTO t VALUES (?) RETURNING n"}`, succeeded},
		{`{"type": "describe", "sql_id": 1}`, `{"params":[{"name":null}],"cols":[{"name":"n","decltype":null}],"is_explain":false,"is_readonly":false}`},
		{`{"type": "close_sql", "sql_id": 1}, {"type": "execute", "stmt": {"sql_id": 1}}`, "no SQL is stored"},
		{execute("SELECT * FROM t"), `"rows":[]`},
		{`{"type": "sequence", "sql": "ALTER TABLE t ADD b TEXT; SELECT nothing; DROP TABLE t"}`, "SQLITE_ERROR"},
		{`{"type": "describe", "sql": "SELECT * FROM t"}`, `{"name":"b","decltype":"TEXT"}`},
		{execute("INSERT INTO t (n) VALUES (5)"), `"affected_row_count":1,"last_insert_rowid":"1"`},
		{execute("SELECT 1; DROP TABLE t"), "SQL_MANY_STATEMENTS"},
		{execute("begin transaction readonly") + `, {"type": "get_autocommit"}`, `"is_autocommit":false`},
		{execute("DELETE FROM t"), "SQLITE_READONLY"},
		{execute("COMMIT") + "," + execute("DELETE FROM t"), `"affected_row_count":1`},
		{`{"type": "replicate"}`, "UNSUPPORTED"},
		{`{"type": "close"}`, `"baton":null`},
	} {
		c.expect(step[0], step[1])
	}
	for path, want := range map[string]string{"/v3/cursor": "\n" + `{"type":"row","row":[{"type":"integer","value":"1"}]}` + "\n", "/v1/batch": `"step_errors":[null]`, "/v3-protobuf/cursor": "UNSUPPORTED"} {
		if got := c.post(path, `"batch": {"steps": [{"stmt": {"sql": "SELECT 1"}}]}`); !strings.Contains(got, want) {
			t.Errorf("%s: %s", path, got)
		}
	}
}

func TestHranaBatchIsAtomicAndTakesOneCall(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	c := w.libsql(&shop, "ams")
	c.expect(chain("INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)"), `"step_errors":[null,null,null,null,null]`)
	if c.calls != 1 {
		t.Errorf("the batch took %d calls", c.calls)
	}
	c.expect(chain("INSERT INTO t VALUES (3)", "INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (4)"), `[null,null,{"message":"UNIQUE constraint failed: t.n","code":"SQLITE_CONSTRAINT"},null,null,null]`)
	c.expect(chain("INSERT INTO t VALUES (3)", ""), "SQL_NO_STATEMENT")
	c.expect(execute("SELECT group_concat(n) FROM t"), `"1,2"`)
}

func TestHranaTransactionSpansRequestsAndNeverCommitsInPart(t *testing.T) {
	w := newWorld(t, "fra", "ams")
	c := w.libsql(&shop, "ams")
	c.expect(execute("BEGIN"), succeeded)
	c.expect(execute("INSERT INTO t VALUES (1)"), succeeded)
	w.request("fra").expect("SELECT n FROM t", "[]")
	c.expect(execute("COMMIT"), succeeded)

	c.expect(execute("BEGIN")+","+execute("INSERT INTO t VALUES (2)"), succeeded)
	w.nodes["fra"].Close()
	for _, sql := range []string{"INSERT INTO t VALUES (3)", "INSERT INTO t VALUES (4)", "COMMIT"} {
		c.expect(execute(sql), "TRANSACTION_LOST")
	}
	c.expect(execute("SELECT group_concat(n) FROM t"), `"value":"1"`)
}

func TestHranaNeverRevealsAnUnconfirmedCommit(t *testing.T) {
	w := newWorld(t, "fra")
	resume := w.stallCommit()
	c := w.libsql(&shop, "fra")
	c.ctx = w.gated("fra").ctx // the caller's gate does not cover the stream, which may outlive it
	c.expect(execute("BEGIN IMMEDIATE"), succeeded)
	failover := time.AfterFunc(100*time.Millisecond, func() { resume(replica.ErrInvalidCommand) })
	defer failover.Stop()
	c.expect(execute("SELECT n FROM t"), `"results":[{"type":"error"`)
}

func TestHranaObeysTheOwnersConsentAndChargesTheCaller(t *testing.T) {
	w := newWorld(t, "fra", "iad")
	borrowed := map[string]perigee.Database{"main": {Function: "shop"}}
	report := &perigee.Manifest{Name: "report-a", SQL: borrowed}
	w.libsql(&perigee.Manifest{Name: "blog", SQL: borrowed}, "fra").expect(execute("SELECT 1"), "allowed_functions")
	w.libsql(report, "iad").expect(execute("SELECT 1"), "may not be used on iad")
	c, caller := w.libsql(report, "fra"), w.requestOf(report, "fra")
	c.ctx = caller.ctx
	caller.Settle(1_000_000, 0)
	c.expect(execute("WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT count(*) FROM r"), "fuel")
	if caller.FuelLeft() != 1 {
		t.Errorf("the caller has %d fuel left", caller.FuelLeft())
	}
}

func TestLibSQLClientCannotRemoveTheRecordOfMigrations(t *testing.T) {
	c := newWorld(t, "fra").libsql(&shop, "fra")
	c.expect(execute("CREATE TABLE d1_migrations (name)"), succeeded)
	for _, sql := range []string{"DROP TABLE `d1_migrations`;", "/**/ drop table if exists main.[D1_migrations]", "ALTER TABLE d1_migrations RENAME TO users"} {
		c.expect(execute(sql), "tablesFilter")
		c.expect(chain("INSERT INTO t VALUES (1)", sql), "tablesFilter")
		c.expect(`{"type": "sequence", "sql": "SELECT 1;; `+sql+`"}`, "tablesFilter")
	}
	c.expect(execute("SELECT * FROM t"), `"rows":[]`)
	for _, sql := range []string{"SELECT 'DROP TABLE d1_migrations'", "ALTER TABLE d1_migrations ADD note", "DROP TABLE t"} {
		c.expect(execute(sql), succeeded)
	}
}
