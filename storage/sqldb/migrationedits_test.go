package sqldb

import (
	"errors"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
)

func TestEditedMigrationMustGiveAllTenantsOneSchema(t *testing.T) {
	const (
		uniqueIndex = "CREATE UNIQUE INDEX once ON t (n);"
		plainIndex  = "CREATE INDEX once ON t (n);"
		first       = "CREATE TABLE t (n DEFAULT 'a');"
	)
	withTenants(t, twoContinents, func(w *tenantWorld) {
		// Each file ends with a line break, so that appending one changes no other.
		revision := func(migrations ...string) *Tenants {
			id := perigee.RevisionID(strings.Join(append(migrations, ""), "\n"))
			return w.node("iad-1").Tenants(&perigee.Revision{ID: id, Manifest: sites}, "tenants")
		}
		earlier := revision(first, uniqueIndex)
		expect := func(refusal string, migrations ...string) {
			w.t.Helper()
			err := revision(migrations...).CheckFollows(w.t.Context(), earlier)
			if refusal == "" && err != nil {
				w.t.Errorf("%q: %v", migrations, err)
			}
			if refusal != "" && (!errors.Is(err, ErrSplitsSchemas) || !strings.Contains(err.Error(), refusal)) {
				w.t.Errorf("%q: %v, want a refusal with %q", migrations, err, refusal)
			}
		}

		w.t.Log("without tenants, anything may change")
		expect("", "CREATE TABLE other (n)")

		w.t.Log("so may a migration that has failed for all of them")
		old := w.app("iad-1", first)
		old.catalog("PUT", "/bad", "201 ")
		old.expect("bad", "INSERT INTO t VALUES (1), (1)", "[]")
		w.app("iad-1", first, uniqueIndex).expect("bad", "SELECT 1", "SQLITE_ERROR: migrate")
		expect("", first, plainIndex)
		expect("", first)
		expect("in the table t", "CREATE TABLE t (n DEFAULT 'A');", uniqueIndex)

		w.t.Log("once a tenant has applied it, both ways must end alike")
		w.app("fra-1", first, uniqueIndex).catalog("PUT", "/good?jurisdiction=eu", "201 ")
		expect("edits or removes 2.sql", first, plainIndex)
		expect("in the index once", first)
		expect("in the table more", first, uniqueIndex+"CREATE TABLE more (n)")
		expect("would fail (3.sql:1: index once already exists)", first, "SELECT 1", uniqueIndex)
		expect("", first, uniqueIndex, addColumn)
		expect("", `create table "t"( /* a comment */ n default 'a' )`, uniqueIndex)
		expect("", first, "DELETE FROM t WHERE rowid NOT IN (SELECT min(rowid) FROM t GROUP BY n); "+uniqueIndex)

		w.t.Log("files may be merged only if no tenant has stopped between them")
		expect("if it still lacks 2.sql, it would differ from a new one in the index once", first+uniqueIndex)

		repair := []string{first, plainIndex, "DROP INDEX once; " + plainIndex}
		expect("", repair...)
		for _, name := range []string{"bad", "good"} {
			w.app("iad-1", repair...).expect(name, "SELECT sql FROM sqlite_schema WHERE name = 'once'", `[["CREATE INDEX once ON t (n)"]]`)
		}

		earlier = revision(repair...)
		expect("", first+plainIndex)
	})
}
