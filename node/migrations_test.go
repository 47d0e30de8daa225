package node_test

import (
	"fmt"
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
