package sqltool

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/ncruces/go-sqlite3"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

// sample has the things that a dump gets wrong most easily.
const sample = `PRAGMA user_version = 7;
CREATE TABLE child (parent REFERENCES "a ""table"""(id));
CREATE TABLE "a ""table""" (id INTEGER PRIMARY KEY AUTOINCREMENT, v, twice GENERATED ALWAYS AS (id * 2));
INSERT INTO "a ""table""" (v) VALUES (NULL), (-9223372036854775808), (1.0), (0.1), (1e300), (-9e999), (''), (x''), (x'00ff'),
	('it''s; -- here' || char(10) || 'END;'), ('a' || char(13, 10, 0) || 'b'), (CAST(x'ff' AS TEXT)), ('last');
DELETE FROM "a ""table""" WHERE v = 'last';
INSERT INTO child VALUES (1);
CREATE TABLE pairs (a, b, PRIMARY KEY (a, b)) WITHOUT ROWID;
INSERT INTO pairs VALUES (1, 2);
CREATE TABLE notes (body TEXT);
CREATE VIRTUAL TABLE search USING fts5(body, content = 'notes');
CREATE TRIGGER indexed AFTER INSERT ON notes BEGIN
	INSERT INTO search (rowid, body) VALUES (new.rowid, CASE WHEN 1 THEN new.body END);
END;
INSERT INTO notes (rowid, body) VALUES (40, 'green tea'), (90, 'black coffee');
CREATE VIEW commented AS SELECT 1 AS one -- a comment
;`

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// contents describes a copy of sample without using Dump.
func contents(t *testing.T, path string) (rows []string) {
	t.Helper()
	must(t, withLocal(t.Context(), path, "mode=ro", func(c *sqlite3.Conn) error {
		return eachRow(c, `SELECT twice || typeof(v) || iif(typeof(v) = 'real', format('%!.20g', v), hex(v)) FROM "a ""table"""
			UNION ALL SELECT rowid || body FROM search('coffee') UNION ALL SELECT seq FROM sqlite_sequence UNION ALL SELECT a + b FROM pairs
			UNION ALL SELECT * FROM commented UNION ALL SELECT * FROM child UNION ALL SELECT * FROM pragma_user_version
			UNION ALL SELECT * FROM (SELECT name FROM sqlite_schema ORDER BY name)`, func(row *sqlite3.Stmt) error {
			rows = append(rows, row.ColumnText(0))
			return nil
		})
	}))
	return rows
}

func checkImport(t *testing.T, path, input string, want []string) {
	t.Helper()
	to := filepath.Join(t.TempDir(), "converted")
	result, err := Convert(t.Context(), path, strings.NewReader(input), to)
	must(t, err)
	file, err := os.ReadFile(to)
	must(t, err)
	if !bytes.Equal(file[16:20], []byte{0x10, 0, 1, 1}) || !reflect.DeepEqual(result, Converted{Tables: 5}) {
		t.Errorf("page size and journal mode %x, result %+v", file[16:20], result)
	}
	if got := contents(t, to); !slices.Equal(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestImportKeepsTheContentsOfFilesAndDumps(t *testing.T) {
	source := filepath.Join(t.TempDir(), "what? #1.db")
	var want []string
	must(t, withLocal(t.Context(), source, "", func(c *sqlite3.Conn) error {
		must(t, c.Exec("PRAGMA page_size = 1024; PRAGMA journal_mode = WAL;"+sample))
		want = contents(t, source)
		checkImport(t, source, "", want) // all data is still in the write-ahead log
		return nil
	}))
	file, err := os.ReadFile(source)
	must(t, err)
	checkImport(t, "", string(file), want)

	var dump strings.Builder
	must(t, Dump(t.Context(), source, &dump))
	checkImport(t, "", dump.String(), want)
	checkImport(t, "", "\ufeff"+strings.ReplaceAll(dump.String(), ");\n", ");\r\n"), want)

	if _, err := exec.LookPath("sqlite3"); err == nil {
		loaded := filepath.Join(t.TempDir(), "loaded")
		load := exec.Command("sqlite3", "-bail", loaded)
		load.Stdin = strings.NewReader(dump.String())
		if out, err := load.CombinedOutput(); err != nil || !slices.Equal(contents(t, loaded), want) {
			t.Errorf("sqlite3 does not load the dump: %v: %s", err, out)
		}
	}
}

func TestImportAcceptsRowsBeforeTheirParentsAndCountsOrphans(t *testing.T) {
	const export = "PRAGMA defer_foreign_keys=TRUE;\nCREATE TABLE c (p REFERENCES p);\nINSERT INTO \"c\" VALUES(1);\nINSERT INTO \"c\" VALUES(2);\n" +
		"CREATE TABLE p (id INTEGER PRIMARY KEY, t);\nINSERT INTO \"p\" (\"id\",\"t\") VALUES(1,replace('a\\nb','\\n',char(10)));"
	result, err := Convert(t.Context(), "", strings.NewReader(export), filepath.Join(t.TempDir(), "db"))
	if err != nil || !reflect.DeepEqual(result, Converted{Tables: 2, Orphans: 1}) {
		t.Errorf("%+v, %v", result, err)
	}
}

func TestImportRejectsDamagedAndUnsafeInput(t *testing.T) {
	dir := t.TempDir()
	must(t, withLocal(t.Context(), filepath.Join(dir, "good"), "", func(c *sqlite3.Conn) error {
		return c.Exec("CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES ('unique value')")
	}))
	good, err := os.ReadFile(filepath.Join(dir, "good"))
	must(t, err)
	for input, want := range map[string]string{
		strings.Replace(string(good), "unique value", "change value", 1): "integrity check failed",
		string(good[:len(good)-4096]):                                    "integrity check failed",
		"BEGIN;\nCREATE TABLE t (a);\n":                                  "truncated",
		"CREATE TABLE t (a);\nINSERT INTO t VALUES (1)":                  "line 2: the last statement",
		"BEGIN;\nCREATE TABLE t (a);\nROLLBACK; -- due to errors\n":      "rolls back",
		"\n-- rows\nINSERT INTO t VALUES (1);":                           "line 3: ",
		"ATTACH " + literal(filepath.Join(dir, "other")) + " AS other;":  "authorized",
		"\x1f\x8b\x08\x00;":                                              "neither",
	} {
		if _, err := Convert(t.Context(), "", strings.NewReader(input), filepath.Join(t.TempDir(), "db")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want %q", input, err, want)
		}
	}
}

// FuzzSplitterAgreesWithSQLite checks that SQLite finds exactly one statement in each piece that it can parse.
func FuzzSplitterAgreesWithSQLite(f *testing.F) {
	f.Add(sample)
	f.Add("SELECT [a;b] FROM (SELECT 1 `a;b`);; /* ;\n; */ EXPLAIN CREATE TEMP TRIGGER x AFTER INSERT ON t BEGIN SELECT 1; END; SELECT 'end")
	f.Fuzz(func(t *testing.T, script string) {
		must(t, withLocal(t.Context(), filepath.Join(t.TempDir(), "db"), "mode=memory", func(c *sqlite3.Conn) error {
			must(t, c.Exec("CREATE TABLE t (a); CREATE TABLE notes (body)"))
			_ = eachStatement(strings.NewReader(script), func(s statement, terminated bool) error {
				// Like sqlite3_complete, the splitter does not know that a semicolon is allowed in the arguments of a virtual
				// table and in a Tcl variable such as $a(;).
				exotic := strings.Contains(strings.ToUpper(s.sql), "VIRTUAL") || strings.ContainsAny(s.sql, "$@:#")
				if exotic || strings.ContainsRune(s.sql, 0) || !strings.Contains(script, s.sql) {
					return nil
				}
				prepared, tail, err := c.Prepare(s.sql)
				if err == nil {
					defer prepared.Close()
				}
				if (err == nil && tail != "") || (err != nil && terminated && strings.Contains(err.Error(), "incomplete input")) {
					t.Errorf("%q is not one statement: tail %q, %v", s.sql, tail, err)
				}
				return nil
			}) // neither the reader nor the function fails
			return nil
		}))
	})
}

func TestImportNamesWhatTheNodesLack(t *testing.T) {
	const dump = `CREATE TABLE notes(body); CREATE TABLE tags(name); CREATE TABLE plain(x);
		CREATE TRIGGER added AFTER INSERT ON notes BEGIN INSERT INTO search VALUES (new.body); END;
		CREATE TRIGGER renamed AFTER UPDATE OF name ON tags BEGIN SELECT slugify(new.name); END;
		PRAGMA writable_schema = ON;
		INSERT INTO sqlite_schema VALUES ('table', 'search', 'search', 0, 'CREATE VIRTUAL TABLE search USING fts4(body)');`
	result, err := Convert(t.Context(), "", strings.NewReader(dump), filepath.Join(t.TempDir(), "converted"))
	want := []string{
		"the table notes cannot be written (no such module: fts4)",
		"the table search cannot be read (no such module: fts4)",
		"the table tags cannot be written (no such function: slugify)",
	}
	if err != nil || !slices.Equal(result.Unsupported, want) {
		t.Errorf("got %q, %v", result.Unsupported, err)
	}
}

func TestImportReadsADumpInEveryEncoding(t *testing.T) {
	const dump = "CREATE TABLE t (a, b);\nINSERT INTO t VALUES ('größe 😀', X'fffe6100');\n"
	for form, b := range textforms.Of(dump) {
		to := filepath.Join(t.TempDir(), "db")
		_, err := Convert(t.Context(), "", bytes.NewReader(b), to)
		must(t, err)
		var got strings.Builder
		must(t, Dump(t.Context(), to, &got))
		if text := strings.ToLower(got.String()); !strings.Contains(text, "'größe 😀'") || !strings.Contains(text, "x'fffe6100'") {
			t.Errorf("%s: got %s", form, &got)
		}
	}
}
