package sqlapi

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee/internal/test/textforms"
)

func TestStatementsAreClassifiedWithoutRunningThem(t *testing.T) {
	for sql, want := range map[string]Traits{
		"/* insert */ select 'a; delete' -- ; drop":                                    {Verb: "SELECT", Count: 1},
		`WITH a AS (SELECT replace(x, "update", 1)) SELECT * FROM a`:                   {Verb: "WITH", Count: 1},
		"WITH a AS (SELECT 1) REPLACE INTO t SELECT 1":                                 {Verb: "WITH", Count: 1, Writes: true, Locks: true},
		"CREATE TRIGGER t AFTER DELETE ON a BEGIN SELECT CASE WHEN 1 THEN 2 END; END;": {Verb: "CREATE", Count: 1, Writes: true, Locks: true},
		"CREATE TABLE trigger(a);; END":                                                {Verb: "CREATE", Count: 2, Writes: true, Locks: true, Controls: true, Commits: true},
		"begin deferred; SELECT 1":                                                     {Verb: "BEGIN", Count: 2, Writes: true, Controls: true, Defers: true},
		"DELETE FROM a; BEGIN DEFERRED":                                                {Verb: "DELETE", Count: 2, Writes: true, Controls: true, Defers: true, Locks: true},
		"rollback to a":                                                                {Verb: "ROLLBACK", Count: 1, Controls: true, Partial: true},
		"PRAGMA user_version":                                                          {Verb: "PRAGMA", Count: 1, Pragma: true},
		"PRAGMA user_version=1":                                                        {Verb: "PRAGMA", Count: 1, Pragma: true, Writes: true, Locks: true},
	} {
		var got Traits
		if got.Add(sql); got != want {
			t.Errorf("%s: got %+v", sql, got)
		}
	}
}

func FuzzValuesSurviveEncoding(f *testing.F) {
	f.Add([]byte("é\"\\\n\x00"), 1e21)
	f.Add([]byte{0xff}, math.Inf(-1))
	f.Add([]byte{}, 3.0)
	f.Fuzz(func(t *testing.T, b []byte, number float64) {
		_, _ = DecodeValue(b)
		b = append([]byte{}, b...)
		for text, want := range map[string]any{string(AppendText(nil, b)): string(b), string(AppendBlob(nil, b)): b, string(AppendByteArray(nil, b)): b, string(AppendReal(nil, number)): number} {
			if got, err := DecodeValue([]byte(text)); text != "null" && (err != nil || !json.Valid([]byte(text)) || !reflect.DeepEqual(got, want)) {
				t.Errorf("%s = %#v, %v", text, got, err)
			}
		}
	})
}

func TestMigrationsAreOrderedByNumber(t *testing.T) {
	dir := fstest.MapFS{"10_c.sql": {}, "seed.sql": {}, "9_b.sql": {}, "0001_a.sql": {Data: []byte("\ufeffSELECT 1;\r\n")}, "meta/x.sql": {}, "README.md": {}}
	got, err := ReadMigrations(dir, FlatMigrations)
	if want := []Migration{{"0001_a.sql", "SELECT 1;\r\n"}, {Name: "9_b.sql"}, {Name: "10_c.sql"}, {Name: "seed.sql"}}; err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestMigrationKeepsItsNameAndTextInEveryEncoding(t *testing.T) {
	for form, b := range textforms.Of("SELECT 'größe\n😀';\n") {
		want := Migration{"1.sql", "SELECT 'größe\n😀';\n"}
		if strings.HasSuffix(form, "CRLF") {
			want.SQL = strings.ReplaceAll(want.SQL, "\n", "\r\n") // a line end in a literal is data
		}
		if got, err := ReadMigrations(fstest.MapFS{"1.sql": {Data: b}}, FlatMigrations); err != nil || len(got) != 1 || got[0] != want {
			t.Errorf("%s: got %q, %v", form, got, err)
		}
	}
	for _, text := range []string{"SELECT 'M\xfcller'", "\ufeffSELECT 'M\xfcller'", "S\x00E\x00"} {
		if _, err := ReadMigrations(fstest.MapFS{"1.sql": {Data: []byte(text)}}, FlatMigrations); err == nil {
			t.Errorf("%q was accepted, although its encoding is unknown", text)
		}
	}
}

func FuzzLimitedChange(f *testing.F) {
	f.Add("WITH x AS (SELECT 1) UPDATE OR IGNORE main.t AS a SET n = ? WHERE n RETURNING ?5, ? ORDER BY n LIMIT ?;")
	f.Add("DELETE FROM t LIMIT 1 WHERE 1")
	f.Fuzz(func(t *testing.T, sql string) {
		change := ParseLimitedChange(sql)
		if change == nil {
			return
		}
		if rewritten := change.Subquery("rowid"); len(rewritten) < len(change.head)+len(change.limit) || change.limit == "" {
			t.Errorf("%q became %q", sql, rewritten)
		}
	})
}
