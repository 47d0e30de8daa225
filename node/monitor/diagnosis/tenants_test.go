package diagnosis

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func TestTenantsThatAreBehindOrFailingAreCounted(t *testing.T) {
	var c sqldb.LocalMigrations
	c.Function, c.Database, c.Jurisdiction = "sites", "tenants", "eu"
	c.Databases, c.Behind, c.Failing = 10, 5, 2
	c.Failures = []sqlapi.MigrationFailure{{Name: "acme", Migration: "2.sql:3"}}
	var s Snapshot
	s.TenantMigrations = []sqldb.LocalMigrations{c}

	problems := s.tenantMigrationProblems()
	if len(problems) != 2 {
		t.Fatalf("problems = %+v", problems)
	}
	failing, pending := problems[0], problems[1]
	if failing.Kind != admin.ProblemMigrationFailing || failing.Command != "perigee sql migrations ls sites tenants" ||
		!strings.Contains(failing.Message, "(2 of 10)") || !strings.Contains(failing.Message, "tenants/acme fails at 2.sql:3") {
		t.Errorf("failing = %+v", failing)
	}
	if pending.Severity != admin.SeverityInfo || !strings.Contains(pending.Message, "(5 of 10, with 2 failing)") {
		t.Errorf("pending = %+v", pending)
	}
}
