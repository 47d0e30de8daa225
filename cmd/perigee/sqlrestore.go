package main

import (
	"fmt"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
)

func newSQLRestore(t *clusterTarget) *cobra.Command {
	return addUndoFlags(&cobra.Command{
		Use:   "restore FUNCTION DATABASE POINT",
		Short: "Return a database to an earlier time or a bookmark",
		Long: "POINT is a bookmark, a time with its zone such as 2026-01-31T09:00:00Z, or an age such as 90m or 2d.\n" +
			"`perigee sql history` shows what can be restored. To look first, use `perigee sql export --at POINT`.\n\n" +
			"The restore is one new transaction, and prints the bookmark that undoes it. It affects neither the code nor\n" +
			"the function's other data. On a terminal, restore asks for confirmation.\n\n" + undoHelp,
		Example: "  perigee sql restore shop main 15m\n  perigee sql restore shop main 0000000000000001-000000000000002a\n  perigee sql restore sites tenants/acme 2h",
		RunE: func(cmd *cobra.Command, args []string) error {
			point, err := parseRestorePoint(args[2], time.Now())
			if err != nil {
				return err
			}
			db, err := t.database(cmd.Context(), args[0], args[1])
			if err != nil {
				return err
			}
			bookmark, err := db.Bookmark(cmd.Context(), point)
			if err != nil {
				return err
			}
			if err := confirmChange(cmd, &db, fmt.Sprintf("the restore undoes all writes to %s after %s", db, point)); err != nil {
				return err
			}
			result, err := db.Restore(cmd.Context(), bookmark)
			if err != nil {
				return err
			}
			return t.printResult(cmd, result, "restored %s to %s\n%s", db, point, replacementHint(db, result))
		},
	})
}

var bookmarkPattern = regexp.MustCompile(`^[0-9a-f]{16}-[0-9a-f]{16}$`)

// parseRestorePoint returns a bookmark or a time in the form of the admin API.
func parseRestorePoint(text string, now time.Time) (string, error) {
	if bookmarkPattern.MatchString(text) {
		return text, nil
	}
	at, err := parsePastTime(text, now)
	switch {
	case err == nil:
		return at.Format(time.RFC3339Nano), nil
	case at.IsZero():
		return "", usageErrorf("invalid point %q: expected a bookmark, %s", text, timeFormats)
	}
	return "", err
}

func newSQLEraseHistory(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "erase-history FUNCTION DATABASE",
		Short: "Delete the earlier versions of a database",
		Long: "The history that `perigee sql restore` uses still has the rows that were deleted or changed. This command\n" +
			"deletes it and its undo points from all replicas for good. Deleted rows can also remain inside the\n" +
			"database itself, so run VACUUM first. Backups and set-aside copies are not changed. On a terminal, it asks\n" +
			"for confirmation.",
		Example: "  perigee sql exec shop main VACUUM && perigee sql erase-history shop main",
		RunE: t.withDatabase(func(cmd *cobra.Command, _ []string, db sqltool.Database) error {
			if err := confirmOutage(cmd, fmt.Sprintf("without its history, %s cannot be restored to any earlier time", db)); err != nil {
				return err
			}
			if err := db.EraseHistory(cmd.Context()); err != nil {
				return err
			}
			return t.printResult(cmd, struct{}{}, "erased the history of %s\n", db)
		}),
	}
}
