package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func newSQL(t *clusterTarget) *cobra.Command {
	drop := newDrop(t, perigee.KindSQL, "DATABASE")
	drop.Aliases = append([]string{"rm"}, commandAliases["rm"]...)

	return newCommandGroup("sql", "Manage SQL databases",
		newSQLLs(t), newSQLShell(t), newSQLExec(t), newSQLProxy(t), newSQLImport(t), newSQLExport(t), newSQLMigrations(t), newSQLHistory(t), newSQLRestore(t), newSQLEraseHistory(t),
		drop)
}

// database connects to a node through which a database's contents may pass.
func (t *clusterTarget) database(ctx context.Context, function, name string) (sqltool.Database, error) {
	p, err := t.stateClient(ctx, function)
	if err != nil {
		return sqltool.Database{}, err
	}
	return sqltool.Database{Client: p.Client, Function: function, Name: name}, nil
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
	return &cobra.Command{
		Use:   "ls [FUNCTION]",
		Short: "List databases with their sizes and history",
		Long: "Ls lists each database on its primary, with the oldest time to which it can be restored and its current\n" +
			"bookmark. `perigee state ls` also lists the replicas and set-aside copies.",
		Example: "  perigee sql ls\n  perigee sql ls shop --json",
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := t.loadState(cmd.Context(), strings.Join(args, ""))
			if err != nil {
				return err
			}
			list, out := []perigee.KeptStore{}, display.NewTable("FUNCTION", "DATABASE", "NODE", "ROLE", "SIZE", "LIMIT", "HISTORY", "RESTORABLE SINCE", "BOOKMARK")
			out.EmptyMessage = "no databases on the running nodes"
			for _, k := range s.Databases {
				if k.Role != kv.KeptPrimary && k.Role != kv.KeptRemoved {
					continue
				}
				list = append(list, k)
				since := "-"
				if !k.HistorySince.IsZero() {
					since = k.HistorySince.UTC().Format(time.RFC3339)
				}
				out.AddRow(k.Function, k.Bucket, string(k.Node), formatBucketRole(k), display.Size(perigee.Bytes(k.Bytes)), perigee.Bytes(k.Limits.Size).String(),
					display.Size(perigee.Bytes(k.HistoryBytes)), since, k.Bookmark)
			}
			printStateProblems(cmd.ErrOrStderr(), s)
			return t.printTable(cmd, list, out)
		},
	}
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
		Example: "  perigee sql shell shop main\n  perigee sql shell shop main < seed.sql",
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
			"  perigee sql exec shop main 'UPDATE products SET stock = ? WHERE name = ?' --param 12 --param tea --json",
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
