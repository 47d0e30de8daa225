package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/sqldb"
)

// tenantMigrationProblems reports the tenants' databases on this node that lack migrations of the live revision.
func (s *Snapshot) tenantMigrationProblems() (out []admin.Problem) {
	for _, c := range s.TenantMigrations {
		add := func(kind admin.ProblemKind, severity admin.Severity, predicate string) {
			p := functionProblem(kind, severity, c.Function, "perigee sql migrations ls", fmt.Sprintf(
				"databases of %s in cell %d of %s %s", c.Database, c.Cell, c.Function, predicate))
			p.Command += " " + c.Database
			out = append(out, p)
		}

		switch {
		case c.Error != "":
			add(admin.ProblemMigrationFailing, admin.SeverityWarning, fmt.Sprintf("cannot be migrated in the background: %.300q", c.Error))
		case c.Failing > 0:
			add(admin.ProblemMigrationFailing, admin.SeverityWarning, describeFailingTenants(&c))
		}

		// This problem quotes nothing, so its numbers also reach the nodes outside the function's residency.
		counts := fmt.Sprintf("are behind (%d of %d, with %d failing)", c.Behind, c.Databases, c.Failing)
		switch {
		case c.Behind == 0:
		case c.Behind == c.Failing:
			add(admin.ProblemMigrationPending, admin.SeverityInfo, counts)
		case c.AwaitsRollout:
			add(admin.ProblemMigrationPending, admin.SeverityInfo, counts+", and are migrated when they are used or the rollout has finished")
		default:
			add(admin.ProblemMigrationPending, admin.SeverityInfo, counts+", and are being migrated")
		}
	}
	return out
}

func describeFailingTenants(c *sqldb.LocalMigrations) string {
	first := c.Failures[0]
	text := fmt.Sprintf("cannot be migrated (%d of %d), so the live revision cannot use them: %s/%s fails", c.Failing, c.Databases, c.Database, first.Name)
	if first.Migration != "" {
		text += " at " + first.Migration
	}
	if first.Cause == "" {
		return text + fmt.Sprintf(", with an error that must stay in the jurisdiction %q", c.Jurisdiction)
	}
	return text + fmt.Sprintf(" with %q", first.Cause)
}
