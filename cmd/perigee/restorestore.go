package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/sqltool"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/sqldb/sqlapi"
)

func (r *restoreCommand) restoreStore(cmd *cobra.Command, c restoreTarget, source *restore.Source) error {
	fn := source.Machine.Cluster.Functions[r.function]
	if fn == nil {
		return fmt.Errorf("%s is not deployed: leave out --store to restore the whole function", r.function)
	}
	o, err := restore.SelectStore(&fn.Live.Manifest, r.store)
	if errors.Is(err, restore.ErrAmbiguous) {
		return usageErrorf("%v", err)
	} else if err != nil {
		return err
	}
	if c.Admin, err = r.target.allowedNode(cmd.Context(), c.Admin, r.function); err != nil {
		return err
	}
	if o.Kind == perigee.KindSQL {
		return r.restoreDatabase(cmd, c, source, o)
	}
	return r.restoreItems(cmd, c, source, o)
}

func (r *restoreCommand) restoreDatabase(cmd *cobra.Command, c restoreTarget, source *restore.Source, o restore.StoreOptions) error {
	if err := rejectFlags(cmd, "is for a bucket or a blob store", "item", "undo-file"); err != nil {
		return err
	}
	db := sqltool.Database{Client: c.Admin.Client, Function: r.function, Name: path.Join(o.Name, o.Tenant)}
	c.Confirm = func(effect string) error {
		c.show.ClearPending()
		return confirmChange(cmd, &db, effect)
	}
	if o.Tenant != "" {
		return r.restoreTenant(cmd, c, source, o, &db)
	}

	saved, result, err := c.RestoreDatabase(cmd.Context(), source, o, databaseWithProgress{&db, c.show})
	c.show.ClearPending()
	if err != nil {
		return err
	}
	return r.target.printResult(cmd, result, "restored %s to %s\n%s", kv.Describe(saved), source.Moment(), replacementHint(db, result))
}

func (r *restoreCommand) restoreTenant(cmd *cobra.Command, c restoreTarget, source *restore.Source, o restore.StoreOptions, db *sqltool.Database) error {
	result, err := c.RestoreTenant(cmd.Context(), source, o, func(jurisdiction string) (_ restore.TenantDatabase, err error) {
		*db, err = r.target.databaseIn(cmd.Context(), c.Admin, *db, jurisdiction)
		return databaseWithProgress{db, c.show}, err
	})
	c.show.ClearPending()
	if err != nil {
		return err
	}
	return r.target.printResult(cmd, result, "restored %s to %s\n%s", db, source.Moment(), replacementHint(*db, result))
}

type databaseWithProgress struct {
	*sqltool.Database
	show *display.Progress
}

// Import implements restore.Database.
func (d databaseWithProgress) Import(ctx context.Context, file io.Reader) (sqlapi.Replacement, error) {
	return d.Database.Import(ctx, d.show.StartTransfer("sending the database", 0).Reader(file))
}

func (r *restoreCommand) restoreItems(cmd *cobra.Command, c restoreTarget, source *restore.Source, o restore.StoreOptions) (err error) {
	o.Item, o.UndoPath = r.item, r.undoPath
	if o.UndoPath == "" && !r.noUndo { // the function's hard rules allow its data on this machine, which unpacks it
		if o.UndoPath, err = newUndoPath(r.function, o.Kind, o.Name, time.Now()); err != nil {
			return fmt.Errorf("create the undo file: %w: choose another with --undo-file, or none with --no-undo", err)
		}
	}
	name, hint := o.Name, ""
	if o.Kind == perigee.KindBlob {
		name = blobPrefix + name
	}
	undo, confirm := fmt.Sprintf("perigee state import %s %s < %s", r.function, suggest.Quote(name), suggest.Quote(absolutePath(o.UndoPath))), c.Confirm
	c.Confirm = func(effect string) error {
		err := confirm(effect)
		if err == nil && o.UndoPath != "" && !exists(o.UndoPath) { // a command that is killed cannot say it afterwards
			fmt.Fprintln(cmd.ErrOrStderr(), "if the restore is interrupted, undo it with:", undo)
		}
		return err
	}
	result, err := c.RestoreItems(cmd.Context(), source, o)
	c.show.ClearPending()
	if result.UndoFile != "" {
		hint = "\nto undo it: " + undo
	}
	if err != nil {
		return fmt.Errorf("%w%s", err, hint)
	}
	return r.target.printResult(cmd, result, "restored %s to %s: %d written, %d deleted%s\n", o, source.Moment(), result.Written, result.Deleted, hint)
}
