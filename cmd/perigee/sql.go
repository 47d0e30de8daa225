package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func newSQL(t *clusterTarget) *cobra.Command {
	c := newCommandGroup("sql", "Manage SQL databases",
		newSQLLs(t), newSQLShell(t), newSQLExec(t), newSQLProxy(t), newSQLImport(t), newSQLExport(t), newSQLMigrations(t), newSQLHistory(t), newSQLRestore(t), newSQLEraseHistory(t),
		newSQLDrop(t))
	c.Long = tenantsHelp
	return c
}

// database connects to a node through which a database's contents may pass.
func (t *clusterTarget) database(ctx context.Context, function, name string) (sqltool.Database, error) {
	p, err := t.stateClient(ctx, function)
	if err != nil {
		return sqltool.Database{}, err
	}
	return t.databaseVia(ctx, p, function, name)
}

// databaseVia is database for a result of stateClient.
func (t *clusterTarget) databaseVia(ctx context.Context, p *admin.UserClient, function, name string) (sqltool.Database, error) {
	db := sqltool.Database{Client: p.Client, Function: function, Name: name}
	if !sqltool.IsTenant(name) {
		return db, nil
	}
	tenant, err := db.Tenant(ctx)
	if err != nil {
		return db, err
	}
	return t.databaseIn(ctx, p, db, tenant.Jurisdiction)
}

// withDatabase is like withClient, for a command whose arguments begin with FUNCTION DATABASE.
func (t *clusterTarget) withDatabase(run func(*cobra.Command, []string, sqltool.Database) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		db, err := t.database(cmd.Context(), args[0], args[1])
		if err != nil {
			return err
		}
		return run(cmd, args, db)
	}
}

func newSQLLs(t *clusterTarget) *cobra.Command {
	var pages pageFlags
	c := &cobra.Command{
		Use:   "ls [FUNCTION] [DATABASE]",
		Short: "List databases with their sizes and history, or the tenants of one",
		Long: "Ls lists each database on its primary, with the oldest time to which it can be restored and its current\n" +
			"bookmark. `perigee state ls` also lists the replicas and set-aside copies.\n\n" +
			"A database with many = true has one row, with the number and the total size of its tenants. With that\n" +
			"DATABASE, ls lists the tenants with their jurisdictions and places.",
		Example: "  perigee sql ls\n  perigee sql ls shop --json\n  perigee sql ls sites tenants --limit 0",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return t.listTenants(cmd, args, pages)
			}
			if err := rejectFlags(cmd, "needs a database with tenants", "after", "limit"); err != nil {
				return err
			}
			return t.listDatabases(cmd, strings.Join(args, ""))
		},
	}
	pages.register(c, "TENANT")
	return c
}

// listedDatabase is a row of `perigee sql ls`.
type listedDatabase struct {
	perigee.KeptStore
	Tenants *int `json:"tenants,omitempty"` // only with Many
}

func (t *clusterTarget) listDatabases(cmd *cobra.Command, function string) error {
	s, err := t.loadState(cmd.Context(), function)
	if err != nil {
		return err
	}

	list, out := []listedDatabase{}, display.NewTable("FUNCTION", "DATABASE", "NODE", "ROLE", "SIZE", "LIMIT", "HISTORY", "RESTORABLE SINCE", "BOOKMARK")
	out.EmptyMessage = "no databases on the running nodes"
	for _, k := range s.Databases {
		if k.Role != kv.KeptPrimary && k.Role != kv.KeptRemoved {
			continue
		}

		d, name, limit, since := listedDatabase{KeptStore: k}, k.Bucket, perigee.Bytes(k.Limits.Size).String(), "-"
		if k.Many {
			d = sumTenants(k, s.Objects)
			name, limit = name+"/* ("+strconv.Itoa(*d.Tenants)+")", "-"
		} else if !k.HistorySince.IsZero() {
			since = k.HistorySince.UTC().Format(time.RFC3339)
		}
		list = append(list, d)
		out.AddRow(k.Function, name, string(k.Node), formatBucketRole(k), display.Size(perigee.Bytes(d.Bytes)), limit,
			display.Size(perigee.Bytes(d.HistoryBytes)), since, cmp.Or(d.Bookmark, "-"))
	}
	printStateProblems(cmd.ErrOrStderr(), s)
	return t.printTable(cmd, list, out)
}

// sumTenants replaces the figures of a catalog with those of its tenants.
func sumTenants(catalog perigee.KeptStore, namespaces []perigee.KeptStore) listedDatabase {
	d := listedDatabase{KeptStore: catalog, Tenants: new(0)}
	d.Bytes, d.HistoryBytes, d.HistorySince, d.Bookmark, d.Limits = 0, 0, time.Time{}, "", perigee.BucketLimits{}
	isOther := func(k perigee.KeptStore) bool {
		return k.Function != catalog.Function || k.Bucket != perigee.TenantNamespace(catalog.Bucket)
	}
	for _, k := range distinctStores(slices.DeleteFunc(slices.Clone(namespaces), isOther)) {
		*d.Tenants += k.Keys
		d.Bytes += k.Bytes
		d.HistoryBytes += k.HistoryBytes
	}
	return d
}

func (t *clusterTarget) sqlOutput(cmd *cobra.Command, counts bool) sqltool.Output {
	return sqltool.Output{Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr(), JSON: t.jsonOutput, Counts: counts}
}

func newSQLShell(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "shell FUNCTION DATABASE",
		Short: "Run SQL interactively, or from standard input",
		Long: "The shell reads statements that end with a semicolon, and the commands .tables, .schema, .bookmark, .help\n" +
			"and .quit. Each statement commits by itself, unless it follows BEGIN. An open transaction blocks the\n" +
			"function's writes, and is rolled back when the shell ends.\n\n" +
			"If standard input is not a terminal, the first error ends the shell with status 1. --json prints one line\n" +
			"for each statement, as `perigee sql exec` does.",
		Example: "  perigee sql shell shop main\n  perigee sql shell sites tenants/acme\n  perigee sql shell shop main < seed.sql",
		RunE: t.withDatabase(func(cmd *cobra.Command, _ []string, db sqltool.Database) error {
			in, isFile := cmd.InOrStdin().(*os.File)
			interactive := isFile && term.IsTerminal(int(in.Fd()))
			shell := &sqltool.Shell{Conn: &sqltool.Conn{Database: db}, Output: t.sqlOutput(cmd, interactive)}
			defer shell.Conn.Close()
			if interactive {
				return shell.RunTerminal(cmd.Context(), in)
			}
			return shell.RunScript(cmd.Context(), cmd.InOrStdin())
		}),
	}
}

func newSQLExec(t *clusterTarget) *cobra.Command {
	var params []string
	c := &cobra.Command{
		Use:   "exec FUNCTION DATABASE SQL",
		Short: "Run a statement and print its result",
		Long: "Exec prints the rows as a table. With --json, it prints a line with \"columns\", \"rows\", \"changes\" and\n" +
			"\"last_row_id\". Each row is an object, and a blob is {\"blob\": BASE64}.\n\n" +
			"SQL may hold several statements. Each has its own result and commits by itself, unless it follows BEGIN.",
		Example: "  perigee sql exec shop main 'SELECT * FROM products'\n" +
			"  perigee sql exec shop main 'UPDATE products SET stock = ? WHERE name = ?' --param 12 --param tea --json\n" +
			"  perigee sql exec sites tenants/acme 'SELECT count(*) FROM pages'",
		RunE: t.withDatabase(func(cmd *cobra.Command, args []string, db sqltool.Database) error {
			conn, statement := &sqltool.Conn{Database: db}, sqlapi.Statement{SQL: sqlapi.EndCommentsAtCR(args[2])}
			defer conn.Close()
			for _, param := range params {
				value := []byte(strings.TrimSpace(param))
				if !json.Valid(value) {
					value, _ = json.Marshal(param) // a string always encodes
				}
				statement.Params = append(statement.Params, value)
			}
			response, err := conn.Run(cmd.Context(), sqlapi.Request{
				Statements: []sqlapi.Statement{statement},
				Each:       true,
				Objects:    t.jsonOutput,
			})
			if conn.InTransaction {
				err = errors.Join(err, errors.New("the transaction was not committed, and is rolled back"))
			}
			return errors.Join(t.sqlOutput(cmd, true).Print(response), err)
		}),
	}
	c.Flags().StringArrayVar(&params, "param", nil, "`VALUE` of the next ? in the statement: a JSON value, or else text")
	return c
}
