package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func newSQLHistory(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:   "history FUNCTION DATABASE",
		Short: "Show how far back a database can be restored",
		Long: "History prints the earliest time that can be restored now, and the limits that history and history_size set\n" +
			"in the manifest. It then lists the undo points: the versions from before each import, restore, migration and\n" +
			"release command. Those are kept for eight days, whatever the limits are.",
		Example: "  perigee sql history shop main",
		RunE: t.withDatabase(func(cmd *cobra.Command, _ []string, db sqltool.Database) error {
			h, err := db.History(cmd.Context())
			if err != nil {
				return err
			}
			if !t.jsonOutput && !h.Since.IsZero() {
				fmt.Fprintf(cmd.OutOrStdout(), "%s can be restored to any time since %s\nits history takes %s; the limits are %.4g days and %s, not counting undo points\n\n",
					db, h.Since.Format(time.RFC3339Nano), display.Size(perigee.Bytes(h.Bytes)), time.Duration(h.MaxAge).Hours()/24, display.Size(perigee.Bytes(h.MaxBytes)))
			}
			out := display.NewTable("UNDO POINT", "SIZE", "REPLACED", "KEPT UNTIL")
			out.EmptyMessage = "no undo points"
			for _, p := range h.UndoPoints {
				replaced := "-"
				if !p.Replaced.IsZero() {
					replaced = p.Replaced.Format(time.RFC3339)
				}
				out.AddRow(p.Bookmark, display.Size(perigee.Bytes(p.Bytes)), replaced, p.Until.Format(time.RFC3339))
			}
			return t.printTable(cmd, h, out)
		}),
	}
}

const undoHelp = "The earlier version is kept for eight days. If a disk has no room for it, nothing is changed,\nunless you add --no-undo."

// addUndoFlags adds the flag that confirmChange reads.
func addUndoFlags(c *cobra.Command) *cobra.Command {
	c.Flags().Bool("no-undo", false, "save disk space: do not keep the earlier version, and delete the database's history")
	return c
}

// confirmChange applies --no-undo to a database, and calls confirmOutage.
func confirmChange(cmd *cobra.Command, db *sqltool.Database, warning string) error {
	db.NoUndo, _ = cmd.Flags().GetBool("no-undo")
	if db.NoUndo {
		warning += "; with --no-undo, this cannot be undone, and deletes its history"
	}
	return confirmOutage(cmd, warning)
}

// undoHint returns a line with the command that restores a bookmark, if there is one.
func undoHint(db sqltool.Database, bookmark string) string {
	if bookmark == "" {
		return ""
	}
	return fmt.Sprintf("to undo it: perigee sql restore %s %s %s\n", db.Function, db.Name, bookmark)
}

// replacementHint says how and until when an import or a restore can be undone.
func replacementHint(db sqltool.Database, r sqlapi.Replacement) string {
	switch {
	case r.Before == "":
		return "this cannot be undone\n"
	case r.Until.IsZero():
		return undoHint(db, r.Before) + "that works as long as the history reaches back to now: see `perigee sql ls`\n"
	}
	return undoHint(db, r.Before) + "that works at least until " + formatExpiry(r.Until) + "\n"
}
