package sqlrun

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/internal/sys/timeslice"
	"github.com/perigee-edge/perigee/storage/sqldb/pagedb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

// memoryFile is a File for one session at a time.
type memoryFile struct {
	committed, pages [][]byte
	locked           bool
	maxPages         int
	onNextWrite      func()
}

func (f *memoryFile) Begin(_ context.Context, write bool) error {
	f.pages, f.locked = slices.Clone(f.committed), write
	return nil
}
func (f *memoryFile) Pages() uint32                        { return uint32(len(f.pages)) }
func (f *memoryFile) ReadPage(n uint32, page []byte) error { copy(page, f.pages[n]); return nil }
func (f *memoryFile) Truncate(pages uint32) error          { f.pages = f.pages[:pages]; return nil }
func (f *memoryFile) Commit() error                        { f.committed, f.locked = slices.Clone(f.pages), false; return nil }
func (f *memoryFile) Rollback()                            { f.pages, f.locked = slices.Clone(f.committed), false }
func (f *memoryFile) End()                                 { f.pages, f.locked = nil, false }
func (f *memoryFile) Reserve() error                       { f.locked = true; return nil }
func (f *memoryFile) Touch()                               {}

func (f *memoryFile) WritePage(n uint32, page []byte) error {
	if hook := f.onNextWrite; hook != nil {
		f.onNextWrite = nil
		hook()
	}
	switch {
	case !f.locked:
		return pagedb.ErrInvalid
	case f.maxPages > 0 && int(n) >= f.maxPages:
		return pagedb.ErrFull
	}
	for int(n) >= len(f.pages) {
		f.pages = append(f.pages, make([]byte, pagedb.PageSize))
	}
	f.pages[n] = bytes.Clone(page)
	return nil
}

// client keeps the State between calls, as package sqldb does.
type client struct {
	testing.TB
	*Session
	file  *memoryFile
	state State
}

func newClient(t testing.TB, c Config) *client {
	c.TempDir = t.TempDir()
	pool := NewPool(c)
	t.Cleanup(func() {
		pool.Expire(time.Now(), func(string) bool { return false })
		if connections, memory := pool.Stats(); connections != 0 || memory != 0 {
			t.Errorf("%d connections with %d bytes are left", connections, memory)
		}
	})
	return connect(t, pool, Key{"shop", "main"}, &memoryFile{})
}

func connect(t testing.TB, pool *Pool, key Key, file *memoryFile) *client {
	c := &client{TB: t, Session: pool.NewSession(key, file), file: file}
	t.Cleanup(c.Close)
	return c
}

func (c *client) another() *client { return connect(c.TB, c.pool, c.key, c.file) }

func script(sql ...string) *sqlapi.Request {
	r := &sqlapi.Request{}
	for _, text := range sql {
		r.Statements = append(r.Statements, sqlapi.Statement{SQL: text})
	}
	return r
}

// call returns the rows of the last result, or the error.
func (c *client) call(ctx context.Context, call Call) (string, *Outcome) {
	call.State, call.Write = c.state, call.Traits().Writes
	out := c.Run(ctx, &call)
	if out.NeedsWrite {
		call.Write = true
		out = c.Run(ctx, &call)
	}
	if c.state = out.State; out.Error != nil {
		return out.Error.ExtendedName + ": " + out.Error.Message, out
	}
	return string(out.Results[len(out.Results)-1].Rows), out
}

func (c *client) expectCall(call Call, want string) *Outcome {
	c.Helper()
	got, out := c.call(c.Context(), call)
	if got != want && !(strings.HasPrefix(want, "SQLITE_") && strings.HasPrefix(got, want)) {
		c.Errorf("%.200s\n got %.300s\nwant %s", call.Statements[0].SQL, got, want)
	}
	return out
}

func (c *client) expect(sql, want string) *Outcome {
	c.Helper()
	return c.expectCall(Call{Request: script(sql)}, want)
}

func TestSQLFeatures(t *testing.T) {
	c := newClient(t, Config{})
	for _, step := range [][2]string{
		{`CREATE TABLE a(id INTEGER PRIMARY KEY, name TEXT UNIQUE DEFAULT "none"); CREATE TABLE b(a REFERENCES a ON DELETE CASCADE)`, `[]`},
		{`CREATE VIRTUAL TABLE words USING fts5(name); CREATE VIRTUAL TABLE boxes USING rtree(id, x0, x1)`, `[]`},
		{`CREATE TRIGGER t AFTER INSERT ON a BEGIN INSERT INTO words VALUES (new.name); INSERT INTO boxes VALUES (new.id, CASE 1 WHEN 1 THEN 0 END, 5); END; -- end`, `[]`},
		{`INSERT INTO a(name) VALUES ("green tea") RETURNING id`, `[[1]]`},
		{`INSERT INTO a(name) VALUES ('green tea')`, `SQLITE_CONSTRAINT_UNIQUE: UNIQUE constraint failed: a.name`},
		{`INSERT INTO b VALUES (9)`, `SQLITE_CONSTRAINT_FOREIGNKEY`},
		{`SELECT highlight(words, 0, '<', '>'), (SELECT id FROM boxes WHERE x1 > 4) FROM words('tea')`, `[["green <tea>",1]]`},
		{`SELECT '{"a":[2]}' ->> '$.a[0]', pow(2, 3), 9223372036854775807, -1e999, x'00ff', x'', CAST(x'ff' AS TEXT), 'é"' || char(10, 1), NULL`,
			`[[2,8.0,9223372036854775807,-9e999,{"blob":"AP8="},{"blob":""},{"text":"/w=="},"é\"\n\u0001",null]]`},
		{`WITH n(i) AS (VALUES (1)) INSERT INTO b SELECT i FROM n; DELETE FROM a; SELECT count(*), changes() FROM b`, `[[0,1]]`},
		{`PRAGMA user_version = 7; PRAGMA synchronous = OFF; PRAGMA page_size = 512; PRAGMA optimize; PRAGMA user_version`, `[[7]]`},
		{`PRAGMA journal_mode = OFF`, `[["wal"]]`},
		{`SELECT name FROM pragma_table_info('b')`, `[["a"]]`},
		{`PRAGMA integrity_check`, `[["ok"]]`},
		{`SELEC 1`, `SQLITE_ERROR: near "SELEC": syntax error`},
		{`SELECT ?`, `SQLITE_RANGE`},
	} {
		c.expect(step[0], step[1])
	}
	request := script("SELECT ?, typeof(?), :x; SELECT typeof(?), ?, ?, @y")
	request.Statements[0].Named = map[string]json.RawMessage{"x": []byte("1"), "@y": []byte(`[1,2]`)}
	if err := json.Unmarshal([]byte(`[1, 2, 3.0, -9223372036854775808, {"text":"/w=="}]`), &request.Statements[0].Params); err != nil {
		t.Fatal(err)
	}
	c.expectCall(Call{Request: request}, `[["real",-9223372036854775808,{"text":"/w=="},{"blob":"AQI="}]]`)
	if e := c.expect("SELECT 1; SELECT missing", "SQLITE_ERROR: no such column").Error; e.Start != 10 || e.Offset != 17 {
		t.Errorf("the error is at %d and %d", e.Start, e.Offset)
	}
}

func TestAtomicCallsAndTransactions(t *testing.T) {
	c := newClient(t, Config{})
	c.expect("CREATE TABLE t(n UNIQUE); CREATE TABLE late(n REFERENCES t(n) DEFERRABLE INITIALLY DEFERRED)", "[]")
	atomically := func(want string, sql ...string) {
		t.Helper()
		r := script(sql...)
		r.Atomic = true
		c.expectCall(Call{Request: r}, want)
	}
	atomically("SQLITE_CONSTRAINT_UNIQUE", "INSERT INTO t VALUES (1)", "INSERT OR FAIL INTO t VALUES (2), (1)")
	atomically("SQLITE_CONSTRAINT_FOREIGNKEY", "INSERT INTO t VALUES (1)", "INSERT INTO late VALUES (5)")
	atomically("SQLITE_MISUSE", "INSERT INTO t VALUES (1)", "COMMIT")
	c.expect("INSERT INTO t VALUES (3); INSERT INTO t VALUES (3)", "SQLITE_CONSTRAINT_UNIQUE")
	if c.expect("BEGIN", "[]"); !c.file.locked {
		t.Error("BEGIN has not taken the write lock")
	}
	c.expect("INSERT INTO t VALUES (4)", "[]")
	atomically("SQLITE_CONSTRAINT_UNIQUE", "INSERT INTO t VALUES (5)", "INSERT INTO t VALUES (4)")
	c.expect("COMMIT; BEGIN; INSERT INTO t VALUES (6)", "[]")
	c.Close()
	// This transaction is larger than the page cache, so its rollback needs the journal, which has moved to disk.
	c.expect("CREATE TABLE big AS SELECT zeroblob(3000) z FROM generate_series(1, 1000); BEGIN; UPDATE big SET z = randomblob(3000); ROLLBACK", "[]")
	c.expect("SELECT group_concat(n), (SELECT count(DISTINCT z) FROM big) FROM t", `[["3,4",1]]`)
}

func TestClientsShareNothingButTheDatabase(t *testing.T) {
	a := newClient(t, Config{})
	b := a.another()
	const state = `SELECT (SELECT * FROM pragma_foreign_keys), (SELECT * FROM pragma_defer_foreign_keys), 'a' LIKE 'A', last_insert_rowid(), changes(), total_changes()`
	a.expect("CREATE TABLE t(n); INSERT INTO t VALUES (1), (2); PRAGMA foreign_keys = OFF; PRAGMA case_sensitive_like = ON; PRAGMA defer_foreign_keys = ON", "[]")
	b.expect(state, "[[1,0,1,0,0,0]]")
	a.expect(state, "[[0,0,0,2,2,2]]")
	if connections, _ := a.pool.Stats(); connections != 1 {
		t.Errorf("the clients have used %d connections", connections)
	}
	for _, create := range []string{"CREATE TEMP TABLE mine AS SELECT 1", "CREATE TABLE TEMP.mine AS SELECT 1", "CREATE VIEW temp.mine AS SELECT 1"} {
		a.expect(create, "[]")
		b.expect("SELECT * FROM mine", "SQLITE_ERROR: no such table")
		a.expect("SELECT * FROM mine", "[[1]]")
		a.Close()
		b.expect("SELECT * FROM mine", "SQLITE_ERROR: no such table")
	}
	if a.expect("ALTER TABLE t RENAME TO u; ALTER TABLE u ADD m; ALTER TABLE u DROP n", "[]"); a.HoldsConnection() {
		t.Error("ALTER TABLE counts as a temporary table")
	}
}

func TestSQLReachesNoFile(t *testing.T) {
	c, dir := newClient(t, Config{}), t.TempDir()
	name := "file:" + filepath.Join(dir, "other.db") + "?vfs=os"
	c.expect("CREATE TABLE t AS SELECT zeroblob(100000); DELETE FROM t", "[]")
	for _, admin := range []bool{false, true} {
		for _, sql := range []string{
			"ATTACH '%s' AS x", "ATTACH '' || '%s' AS x", "ATTACH '' AS x -- %s", "VACUUM INTO '%s'", "VACUUM INTO '' || '%s'",
			"PRAGMA temp_store_directory = '%s'", "PRAGMA writable_schema = ON -- %s", "PRAGMA schema_version = 1 -- %s",
		} {
			c.expectCall(Call{Request: script(fmt.Sprintf(sql, name)), Admin: admin}, "SQLITE_AUTH")
		}
	}
	c.expect("SELECT load_extension('x')", "SQLITE_ERROR")
	c.expect("VACUUM", "SQLITE_AUTH")
	if out := c.expectCall(Call{Request: script("VACUUM"), Admin: true}, "[]"); out.Size != 2*pagedb.PageSize || c.HoldsConnection() {
		t.Errorf("after VACUUM, the database has %d bytes", out.Size)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("files: %v, %v", entries, err)
	}
}

const endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) "

func TestLimitsRollBackAndLeaveTheDatabaseUsable(t *testing.T) {
	c := newClient(t, Config{})
	c.expect("CREATE TABLE t(n)", "[]")
	views := "CREATE VIEW v0 AS SELECT 1 n;"
	for i := range 400 {
		views += fmt.Sprintf("CREATE VIEW v%d AS SELECT n FROM v%d;", i+1, i)
	}
	for _, tt := range []struct {
		sql, want string
		fuel      int64
	}{
		{endless + "SELECT max(i) FROM n", "SQLITE_INTERRUPT: interrupted: the statement has used up", 5e6},
		{"SELECT max(" + strings.Repeat("randomblob(4000000), ", 20) + "1)", "SQLITE_NOMEM: out of memory: a statement may use 64 MiB", 0},
		{views + "SELECT * FROM v400", "SQLITE_", 0},
		{"INSERT INTO t SELECT 1 FROM generate_series(1, 9) RETURNING zeroblob(3000000)", "SQLITE_TOOBIG: the result is larger", 0},
		{"INSERT INTO t VALUES (zeroblob(5000000))", "SQLITE_TOOBIG", 0},
		{"SELECT '" + strings.Repeat("x", maxStatementBytes) + "'", "SQLITE_TOOBIG", 0},
	} {
		out := c.expectCall(Call{Request: script("BEGIN; INSERT INTO t VALUES (1);" + tt.sql), Fuel: tt.fuel}, tt.want)
		if out.Fuel <= tt.fuel || (tt.fuel > 0 && out.Fuel > tt.fuel+2*fuelPerTick) {
			t.Errorf("%.40s used %d fuel", tt.sql, out.Fuel)
		}
		if !out.Discarded {
			c.expect("ROLLBACK", "[]")
		}
		c.expect("SELECT count(*) FROM t", "[[0]]")
	}
	c.file.maxPages = 10
	c.expect("INSERT INTO t VALUES (zeroblob(100000))", "SQLITE_FULL")
	c.expect("INSERT INTO t VALUES (1); SELECT count(*) FROM t", "[[1]]")
}

func TestLongStepCostsFuelOnlyIfItComputes(t *testing.T) {
	const long = longestCountedTick + 10*time.Millisecond
	c := newClient(t, Config{})
	c.expect("CREATE TABLE t(n)", "[]")
	call := Call{Request: script("INSERT INTO t VALUES (1); SELECT 2"), Fuel: 5e6}
	c.file.onNextWrite = func() { time.Sleep(long) }
	c.expectCall(call, "[[2]]")
	c.file.onNextWrite = func() {
		for began := machine.ThreadTime(); machine.ThreadTime()-began < long; {
		}
	}
	c.expectCall(call, "SQLITE_INTERRUPT: interrupted: the statement has used up")
}

func TestHardStop(t *testing.T) {
	var yields atomic.Int64
	c := newClient(t, Config{ShareCPU: func() (func(context.Context), func()) { return func(context.Context) { yields.Add(1) }, func() {} }})
	c.expect("CREATE TABLE t(n)", "[]")
	for _, sql := range []string{
		endless + "SELECT max(i) FROM n",
		"SELECT instr(printf('%.*c', 4000000, 'a'), printf('%.*c', 2000000, 'a') || 'b')", // minutes in one instruction
		"SELECT ltrim(printf('%.*c', 1000000, 'a'), printf('%.*c', 100000, 'b') || 'a')",
	} {
		// The bound only tells a stop from a statement that ran to its end. `make bench-sql` measures the delay.
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		got, _ := c.call(ctx, Call{Request: script("BEGIN; INSERT INTO t VALUES (1);" + sql)})
		deadline, _ := ctx.Deadline()
		if cancel(); !strings.Contains(got, "time limit") || c.file.locked || time.Since(deadline) > 10*time.Second {
			t.Fatalf("%s = %s, %v after the deadline", sql, got, time.Since(deadline))
		}
		c.expect("SELECT count(*) FROM t", "[[0]]")
	}
	if yields.Load() == 0 {
		t.Error("the statements have never shared the CPU")
	}
}

func TestStatementsUseTheirFunctionsShare(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var c *client
	charged := ""
	yield := func(ctx context.Context) {
		defer cancel()
		_, memory := c.pool.Stats()
		if function := timeslice.From(ctx).Function; function != "shop" || memory >= maxConnMemory {
			t.Errorf("the statement waits for the turn of %q, and holds %d bytes", function, memory)
		}
	}
	c = newClient(t, Config{
		ShareCPU:  func() (func(context.Context), func()) { return yield, func() {} },
		ChargeCPU: func(function string, _ time.Duration) { charged = function },
	})
	c.call(ctx, Call{Request: script(endless + "SELECT max(i) FROM n")})
	if charged != "shop" {
		t.Errorf("the time before the first turn was charged to %q", charged)
	}
}

func TestCorruptDatabaseOnlyFailsStatements(t *testing.T) {
	c := newClient(t, Config{})
	c.expect("CREATE TABLE t(n PRIMARY KEY); INSERT INTO t SELECT hex(value * 7919) FROM generate_series(1, 900)", "[]")
	intact := c.file.committed
	for i := range 60 {
		pages := slices.Clone(intact)
		n := i % len(pages)
		pages[n] = bytes.Clone(pages[n])
		for at := i % 7; at < pagedb.PageSize; at += 1 + i*5 {
			pages[n][at] ^= byte(at + i)
		}
		c.file.committed = pages
		c.pool.Expire(time.Now(), func(string) bool { return false })
		c.call(t.Context(), Call{Request: script("UPDATE t SET n = n || 'x'; SELECT * FROM t ORDER BY n"), Fuel: 1e8})
	}
	c.pool.Expire(time.Now(), func(string) bool { return false })
	c.file.committed = intact
	c.expect("SELECT count(*) FROM t", "[[900]]")
}

func TestPoolBoundsConnectionsAndMemory(t *testing.T) {
	a := newClient(t, Config{Connections: 4, Memory: 12 << 20})
	a.expect("BEGIN", "[]")
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if got, _ := connect(t, a.pool, Key{"shop", "second"}, &memoryFile{}).call(canceled, Call{Request: script("SELECT 1")}); !strings.HasPrefix(got, "SQLITE_BUSY") {
		t.Errorf("a function has exceeded its share of the connections: %s", got)
	}
	for i := range 8 {
		connect(t, a.pool, Key{fmt.Sprint("other", i), "main"}, &memoryFile{}).expect("SELECT 1", "[[1]]")
		if connections, memory := a.pool.Stats(); connections > 4 || memory > 12<<20 {
			t.Fatalf("%d connections use %d bytes", connections, memory)
		}
	}
	a.expect("SELECT length(max(randomblob(4000000), randomblob(4000000), randomblob(4000000)))", "SQLITE_NOMEM: out of memory: other statements")
}

// FuzzSQL also checks that Traits never calls a write a read without SQLite noticing.
func FuzzSQL(f *testing.F) {
	for _, sql := range []string{"SELECT 1; -- x", "WITH a AS (SELECT 1) REPLACE INTO t SELECT * FROM a", "\ufeffINSERT/**/INTO t VALUES (';')", "PRAGMA main.user_version(1)", "PRAGMA \"user_version\" = 1", "SELECT 1\x00; DELETE FROM t", "EXPLAIN DELETE FROM t", "\v'", "[;"} {
		f.Add(sql)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		c := newClient(t, Config{})
		c.expect("CREATE TABLE t(n)", "[]")
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		call := &Call{Request: script(sql), Fuel: 1e8}
		call.Write = call.Traits().Writes
		out := c.Run(ctx, call)
		if out.Committed && !call.Write {
			t.Errorf("%q has written without the lock", sql)
		}
		if body := (&sqlapi.Response{Results: out.Results, Error: out.Error}).AppendJSON(nil); !json.Valid(body) {
			t.Errorf("%q: invalid JSON: %s", sql, body)
		}
	})
}

func TestSnapshotsLeaveConnectionsToWriters(t *testing.T) {
	pool := NewPool(Config{Connections: 8, TempDir: t.TempDir()})
	defer pool.Expire(time.Now(), func(string) bool { return false })
	run := func(ctx context.Context, sql string) (*Session, *sqlapi.Error) {
		s := pool.NewSession(Key{"shop", "main"}, &memoryFile{})
		t.Cleanup(s.Close)
		return s, s.Run(ctx, &Call{Request: &sqlapi.Request{Statements: []sqlapi.Statement{{SQL: sql}}}, Write: true}).Error
	}
	first, err := run(t.Context(), "BEGIN DEFERRED")
	if err != nil {
		t.Fatal(err)
	}
	short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := run(short, "BEGIN DEFERRED"); err == nil || !strings.Contains(err.Message, "deferred transactions") {
		t.Errorf("a snapshot has asked for the last connection: %v", err)
	}
	if _, err := run(t.Context(), "CREATE TABLE t(n)"); err != nil {
		t.Errorf("the writer: %v", err)
	}
	first.Close()
	if _, err := run(t.Context(), "BEGIN DEFERRED"); err != nil {
		t.Errorf("after the first snapshot: %v", err)
	}
}

func TestConnectionReturnsToFirstCommitAfterAReaderThatLackedIt(t *testing.T) {
	writer := newClient(t, Config{})
	earlyReader := connect(t, writer.pool, writer.key, &memoryFile{})
	writer.expect("CREATE TABLE t (n); INSERT INTO t VALUES (1)", "[]")
	earlyReader.expect("SELECT count(*) FROM sqlite_schema", "[[0]]")
	writer.expect("SELECT n FROM t", "[[1]]")
}
