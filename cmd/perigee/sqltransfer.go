package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/storage/sqldb/tenant"
)

func newSQLImport(t *clusterTarget) *cobra.Command {
	var jurisdiction string
	c := addUndoFlags(&cobra.Command{
		Use:   "import FUNCTION DATABASE FILE",
		Short: "Replace a database with a SQLite file or a SQL dump",
		Long: "FILE is a SQLite database, the output of sqlite3's .dump or of `wrangler d1 export`, or - for standard input.\n" +
			"Import converts it in the temporary directory and checks its integrity before it sends anything. It then\n" +
			"replaces the whole database in one transaction, and prints the bookmark that undoes this. The function's\n" +
			"writes wait or fail while that transaction commits. On a terminal, import asks for confirmation.\n\n" +
			undoHelp + "\n\n" +
			"To add rows to the existing tables instead, use `perigee sql shell FUNCTION DATABASE < FILE`.\n\n" +
			"A tenant that does not exist is created only with --jurisdiction. To change a tenant's jurisdiction,\n" +
			"export it, drop it, and import it.",
		Example: "  perigee sql import shop main db.sqlite3\n  gunzip < shop.sql.gz | perigee sql import shop main -\n" +
			"  perigee sql import sites tenants/acme acme.sqlite3 --jurisdiction eu",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			var db sqltool.Database
			var create createFunc
			if cmd.Flags().Changed("jurisdiction") {
				db, create, err = t.newTenantForImport(cmd.Context(), args, jurisdiction)
			} else if db, err = t.database(cmd.Context(), args[0], args[1]); err == nil {
				_, err = db.Bookmark(cmd.Context(), "") // before a long conversion
			} else if strings.Contains(err.Error(), tenant.NotCreatedText) {
				err = fmt.Errorf("%w; to create it, add --jurisdiction with a jurisdiction or none", err)
			}
			if err != nil {
				return err
			}
			return sqltool.WithScratchFile(func(scratch string) error { return t.importDatabase(cmd, db, args[2], scratch, create) })
		},
	})
	c.Flags().StringVar(&jurisdiction, "jurisdiction", "", "create the tenant if it does not exist, with the jurisdiction `NAME`, such as eu, or none")
	return c
}

// importDatabase calls create, unless it is nil, once the source has been checked.
func (t *clusterTarget) importDatabase(cmd *cobra.Command, db sqltool.Database, source, scratch string, create createFunc) error {
	path := source
	if source == "-" {
		path, source = "", "standard input"
	}

	show := display.NewProgress(cmd.ErrOrStderr())
	show.ShowPending("checking %s", source)
	converted, err := sqltool.Convert(cmd.Context(), path, cmd.InOrStdin(), scratch)
	show.ClearPending()
	if err == nil && converted.Tables == 0 {
		err = errors.New("it has no tables")
	}
	if err != nil {
		return fmt.Errorf("read %s: %w; nothing was changed", source, err)
	}
	if err := checkImportLimits(cmd, db, scratch); err != nil {
		return fmt.Errorf("check %s: %w; nothing was changed", source, err)
	}

	if converted.Orphans > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: a foreign key has no parent row in %s: PRAGMA foreign_key_check lists them\n", display.Plural(converted.Orphans, "row"))
	}
	for _, problem := range converted.Unsupported {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", problem)
	}
	if len(converted.Unsupported) > 0 {
		fmt.Fprintln(cmd.ErrOrStderr(), "hint: the nodes have FTS5, R-Tree and SQLite's own functions; only Python can add functions. Change or drop the rest with sqlite3 before the import, because a virtual table cannot be dropped without its module")
	}
	if err := confirmChange(cmd, &db, fmt.Sprintf("the import replaces all tables of %s", db)); err != nil {
		return err
	}

	file, err := os.Open(scratch)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}

	var createdAt string
	if create != nil {
		if createdAt, err = create(); err != nil {
			return err
		}
	}
	result, err := db.Import(cmd.Context(), show.StartTransfer("sending the database", info.Size()).Reader(file))
	show.ClearPending()
	if err != nil && createdAt != "" {
		return fmt.Errorf("%w; %s", err, t.undoCreation(cmd.Context(), db, createdAt))
	} else if err != nil {
		return err
	}
	return t.printResult(cmd, result, "imported %s (%s) into %s\n%s", display.Plural(converted.Tables, "table"), display.Size(perigee.Bytes(info.Size())), db, replacementHint(db, result))
}

// checkImportLimits only warns if the function is in Python and opens the database with its own SQLite.
func checkImportLimits(cmd *cobra.Command, db sqltool.Database, path string) error {
	exceeded := sqltool.CheckLimits(cmd.Context(), path)
	if exceeded == nil {
		return nil
	}
	fn, _, err := db.Client.Function(cmd.Context(), db.Function)
	if err != nil || !strings.HasSuffix(fn.Live.Manifest.Source, ".py") || fn.Live.Manifest.SQL[db.Name].File == "" {
		return exceeded
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "warning: Python can use all of this data, but `perigee sql` and other languages cannot: %v\n", exceeded)
	return nil
}

func newSQLExport(t *clusterTarget) *cobra.Command {
	var dump bool
	var at string
	c := &cobra.Command{
		Use:   "export FUNCTION DATABASE FILE",
		Short: "Save a database as a SQLite file or a SQL dump",
		Long: "Export writes the database as of one moment, while the function keeps running. FILE must not exist, and gets\n" +
			"its name only when it is complete. Use - for standard output.\n\n" +
			"To export a replica while there is no primary, or a copy that was set aside, use `perigee state export --id`.",
		Example: "  perigee sql export shop main shop.sqlite3\n  perigee sql export shop main - --dump | gzip > shop.sql.gz\n  perigee sql export shop main before.sqlite3 --at 2h\n  perigee sql export sites tenants/acme acme.sqlite3",
		RunE: func(cmd *cobra.Command, args []string) error {
			point, err := parseRestorePoint(at, time.Now())
			if err != nil && cmd.Flags().Changed("at") {
				return err
			}
			if out, ok := cmd.OutOrStdout().(*os.File); args[2] == "-" && !dump && ok && term.IsTerminal(int(out.Fd())) {
				return usageErrorf("a SQLite file is binary: redirect the output, name a file, or add --dump")
			}
			if args[2] != "-" && exists(args[2]) {
				return fmt.Errorf("%s already exists: choose another name, or remove it", args[2])
			}

			db, err := t.database(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			body, err := db.Export(cmd.Context(), point)
			if err != nil {
				return err
			}
			defer body.Close()

			show := display.NewProgress(cmd.ErrOrStderr())
			transfer := show.StartTransfer("receiving the database", 0)
			download := transfer.Reader(body)
			if args[2] == "-" {
				if display.NewProgress(cmd.OutOrStdout()).IsTerminal {
					download = body // the dump would continue the progress line
				}
				defer show.ClearPending()
				return writeExport(cmd.Context(), download, cmd.OutOrStdout(), dump)
			}

			err = osfile.WriteAtomicFunc(args[2], func(f *os.File) error { return errors.Join(writeExport(cmd.Context(), download, f, dump), f.Sync()) })
			show.ClearPending()
			if err != nil {
				return err
			}
			return t.printResult(cmd, map[string]any{"file": args[2], "bytes": int64(transfer.Done)}, "exported %s (%s) to %s\n", db, display.Size(transfer.Done), args[2])
		},
	}

	c.Flags().BoolVar(&dump, "dump", false, "write SQL statements instead of a SQLite file")
	c.Flags().StringVar(&at, "at", "", "export an earlier version; `POINT` is as for perigee sql restore")
	return c
}

func writeExport(ctx context.Context, file io.Reader, to io.Writer, dump bool) error {
	if dump {
		return sqltool.WithScratchFile(func(scratch string) error {
			if err := osfile.WriteAtomicFunc(scratch, func(f *os.File) error { return writeExport(ctx, file, f, false) }); err != nil {
				return err
			}
			return sqltool.Dump(ctx, scratch, to)
		})
	}
	if _, err := io.Copy(to, file); err != nil {
		return fmt.Errorf("the export is incomplete: %w", err)
	}
	return nil
}
