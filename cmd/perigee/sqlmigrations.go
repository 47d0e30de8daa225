package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/builder/project"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func newSQLMigrations(t *clusterTarget) *cobra.Command {
	return newCommandGroup("migrations", "List and apply the SQL migrations of a database", newSQLMigrationsLs(t), newSQLMigrationsApply(t))
}

const migrationsDirHelp = "DIR has the *.sql files, or folders with a migration.sql. The default is the directory that the project in the\n" +
	"current directory declares for the database. For a tenant, the default is the migrations of the live revision."

// localMigrations reads the directory in args[2], or that of the current project. It returns nil if there is neither.
func (t *clusterTarget) localMigrations(args []string) ([]sqlapi.Migration, error) {
	if len(args) > 2 {
		dir := os.DirFS(args[2])
		list, err := sqlapi.ReadMigrations(dir, sqlapi.DefaultPattern(dir))
		if err != nil {
			return nil, fmt.Errorf("read the migrations in %s: %w", args[2], err)
		}
		return list, nil
	}
	if sqltool.IsTenant(args[1]) { // the node has those of the live revision
		return nil, nil
	}
	p, err := project.Load(".", project.Options{Environment: t.environment})
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if err := p.CheckConfigured(); err != nil && p.Manifest.Name == args[0] {
		return nil, err
	}
	name := manifest.DeclaredName(p.Manifest.SQL, args[1])
	if p.Manifest.Name != args[0] || p.MigrationsDir(name) == "" { // another function's migrations must not be applied
		return nil, nil
	}
	return p.Migrations(name)
}

func newSQLMigrationsLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "ls FUNCTION DATABASE [DIR]",
		Short: "List the applied and the pending migrations",
		Long: migrationsDirHelp + "\nWithout any, only the applied migrations are listed. In JSON, a pending migration has an empty \"applied_at\".\n\n" +
			"For a database with many = true, ls counts the tenants in each cell that lack migrations of the live revision,\n" +
			"and says why any of them fail. Those that fail are among those that are behind.",
		Example: "  perigee sql migrations ls shop main\n  perigee sql migrations ls sites tenants",
		RunE: func(cmd *cobra.Command, args []string) error {
			local, err := t.localMigrations(args)
			if err != nil {
				return err
			}
			db, err := t.database(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			declared, err := declarationOf(cmd.Context(), db)
			if err != nil {
				return err
			}
			if declared.Many && !sqltool.IsTenant(db.Name) {
				if len(args) > 2 {
					return usageErrorf("tenants are compared with the live revision: leave out DIR, or name one as %s/TENANT", db.Name)
				}
				return t.listTenantMigrations(cmd, db)
			}

			applied, err := db.AppliedMigrations(cmd.Context())
			if err != nil {
				return err
			}
			if len(args) > 2 { // DIR replaces the live revision's migrations
				applied = slices.DeleteFunc(applied, func(a sqlapi.AppliedMigration) bool { return a.AppliedAt == "" })
			}
			list, out := append([]sqlapi.AppliedMigration{}, applied...), display.NewTable("MIGRATION", "APPLIED")
			out.EmptyMessage = "no migrations"
			for _, m := range local {
				if !slices.ContainsFunc(applied, func(a sqlapi.AppliedMigration) bool { return a.Name == m.Name }) {
					list = append(list, sqlapi.AppliedMigration{Name: m.Name})
				}
			}
			for _, m := range list {
				out.AddRow(m.Name, cmp.Or(m.AppliedAt, "pending"))
			}
			return t.printTable(cmd, list, out)
		},
	}
}

func newSQLMigrationsApply(t *clusterTarget) *cobra.Command {
	return addUndoFlags(&cobra.Command{
		Use:     "apply FUNCTION DATABASE [DIR]",
		Short:   "Apply the pending migrations",
		Long:    "A deploy applies the migrations by itself. Use this command after an import or a restore, or to try a\ntenant's failed migration again.\n\n" + migrationsDirHelp,
		Example: "  perigee sql migrations apply shop main\n  perigee sql migrations apply shop main drizzle\n  perigee sql migrations apply sites tenants/acme",
		RunE: func(cmd *cobra.Command, args []string) error {
			local, err := t.localMigrations(args)
			if err != nil {
				return err
			}
			db, err := t.database(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			if usesLive := sqltool.IsTenant(db.Name) && len(args) == 2; len(local) == 0 && !usesLive {
				if _, err := db.Bookmark(cmd.Context(), ""); err != nil { // such as a name without its tenant
					return err
				}
				return fmt.Errorf("found no migrations for database %s of %s: run this command in its project, or name a directory with *.sql files", args[1], args[0])
			}
			if noUndo, _ := cmd.Flags().GetBool("no-undo"); noUndo {
				if err := confirmChange(cmd, &db, fmt.Sprintf("the migrations change %s", db)); err != nil {
					return err
				}
			}
			report, err := db.Migrate(cmd.Context(), local)
			if err != nil {
				return err
			}
			if len(report.Applied) == 0 {
				return t.printResult(cmd, sqlapi.MigrationReport{Applied: []string{}}, "%s has no pending migrations\n", db)
			}
			return t.printResult(cmd, report, "applied %s to %s\n%s", strings.Join(report.Applied, ", "), db, undoHint(db, report.Before))
		},
	})
}
