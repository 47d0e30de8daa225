package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestDeployAppliesPendingMigrationsAndRollbackNone(t *testing.T) {
	t.Parallel()
	f := cluster(t, "iad", "fra") // the deploy enters at a node that may not have the database
	run := func(scripts ...string) (string, error) {
		t.Helper()
		fn, files := pack(t, "shop", nil, perigee.Policy{Residency: []string{"eu"}}), map[string][]byte{}
		fn.SQL = map[string]perigee.Database{"main": {Migrations: "migrations"}}
		for i, script := range scripts {
			files[fmt.Sprintf("main/%d.sql", i+1)] = []byte(script)
		}
		var err error
		if fn.Archive, err = fn.WithMigrations(files); err != nil {
			t.Fatal(err)
		}
		d, events, err := deployAs(t.Context(), f.Operator(), fn)
		if err == nil {
			warm(t, f, "shop", d.Revision)
		}
		output := ""
		for _, e := range events {
			if e.Step == admin.StepOutput {
				output += string(e.Data)
			}
		}
		return output, err
	}
	const create, forget = "CREATE TABLE t(n)", "DELETE FROM d1_migrations"
	if output, err := run(create); err != nil || output != "migrated the database main: 1.sql\n" {
		t.Fatalf("first deploy: %q, %v", output, err)
	}
	if _, err := run(create, "CREATE TABLE u(n)", create); !strings.Contains(fmt.Sprint(err), "nothing was changed") || !strings.Contains(err.Error(), "3.sql:1: table t already exists") {
		t.Fatalf("failing migration: %v", err)
	}
	// After the last of these, 1.sql counts as pending and would fail.
	if output, err := run(create, "CREATE TABLE u(n)", forget); err != nil || !strings.HasPrefix(output, "migrated the database main: 2.sql\n") || !strings.Contains(output, "bookmark") {
		t.Fatalf("second deploy: %q, %v", output, err)
	}
	if _, err := f.Operator().Rollback(t.Context(), "shop", admin.DeployOptions{}); err != nil {
		t.Errorf("rollback: %v", err)
	}
}

func TestDeployWithMigrationsMovesFunctionToExcludedNodes(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra", "ams")
	files := map[string][]byte{"main/1.sql": []byte("CREATE TABLE t(n)")}
	pinned := func(region, storedAs string) function {
		fn := pack(t, "shop", nil, perigee.Policy{Pin: []string{region}})
		fn.SQL = map[string]perigee.Database{"main": {Migrations: "migrations", StoredAs: storedAs}}
		var err error
		if fn.Archive, err = fn.WithMigrations(files); err != nil {
			t.Fatal(err)
		}
		return fn
	}
	first, moved, otherDatabase := pinned("fra", ""), pinned("ams", ""), pinned("ams", "other")
	files["main/2.sql"] = []byte("INSERT INTO t VALUES (1)")
	changed := pinned("ams", "")

	deploy(t, f, first)
	for _, fn := range []function{changed, otherDatabase} {
		if _, _, err := deployAs(t.Context(), f.Operator(), fn); !strings.Contains(fmt.Sprint(err), "`perigee placement set shop`") {
			t.Fatalf("move with pending migrations: %v", err)
		}
	}
	deploy(t, f, moved)
	_, events, err := deployAs(t.Context(), f.Operator(), changed)
	if err != nil || !slices.ContainsFunc(events, func(e admin.DeployEvent) bool {
		return strings.HasPrefix(string(e.Data), "migrated the database main: 2.sql")
	}) {
		t.Fatalf("migration after the move: %v, %v", events, err)
	}
}
