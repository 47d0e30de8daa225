package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/sqltool"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
	"github.com/perigee-edge/perigee/internal/ops/restore"
	"github.com/perigee-edge/perigee/internal/storage/blob"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/state"
)

// restoreStore imports one store of a backup, so the function keeps running and its other stores are not touched.
func (r *restoreCommand) restoreStore(cmd *cobra.Command, p *admin.Person, source *restore.Source) error {
	ctx, fn := cmd.Context(), source.Machine.Cluster.Functions[r.function]
	if fn == nil {
		return fmt.Errorf("%s is not deployed: leave out --store to restore the whole function", r.function)
	}
	kind, stored, err := r.selectStore(&fn.Live.Manifest)
	if err != nil {
		return err
	}
	if kind == state.KindSQL {
		if err := rejectFlags(cmd, "is for a bucket or a blob store", "item", "undo-file"); err != nil {
			return err
		}
	}
	if p, err = r.target.allowedNode(ctx, p, r.function); err != nil {
		return err
	}
	show := display.NewProgress(cmd.ErrOrStderr())
	defer show.ClearPending()
	show.ShowPending("unpacking the data of %s", r.function)
	return source.Rebuild(ctx, []string{r.function}, func(_ string, data restore.Data) error {
		show.ClearPending()
		saved, err := data.Store(kind, stored)
		if err != nil {
			return err
		}
		if kind == state.KindSQL {
			return r.restoreDatabase(cmd, p, saved, r.moment(source))
		}
		return r.restoreItems(cmd, p, saved, r.moment(source))
	})
}

// selectStore returns the state.Kept.Kind and the stored name of --store, which it reduces to the declared name.
func (r *restoreCommand) selectStore(m *perigee.Manifest) (kind, stored string, err error) {
	table, name, qualified := strings.Cut(r.store, ".")
	if !qualified {
		name = table
	}
	var matches []string
	match := func(t, k, storedAs, owner string) {
		if !qualified || t == table {
			matches, kind, stored = append(matches, t+"."+name), k, storedAs
			if owner != "" {
				err = fmt.Errorf("%s belongs to %s: name that function with --function", name, owner)
			}
		}
	}
	if _, ok := m.State[name]; ok {
		match("state", "", storename.Of(m.State, name), "")
	}
	if d, ok := m.SQL[name]; ok {
		match("sql", state.KindSQL, storename.Of(m.SQL, name), d.Function)
	}
	if b, ok := m.Blobs[name]; ok {
		match("blob", state.KindBlob, storename.Of(m.Blobs, name), b.Function)
	}
	switch {
	case len(matches) == 0:
		err = fmt.Errorf("%s declares no database, bucket or blob store %s: deploy it first, or leave out --store, which also restores queues and Durable Objects", m.Name, r.store)
	case len(matches) > 1:
		err = usageErrorf("--store %s is ambiguous: write %s", name, strings.Join(matches, " or "))
	}
	r.store = name
	return kind, stored, err
}

func (r *restoreCommand) restoreDatabase(cmd *cobra.Command, p *admin.Person, saved restore.Store, moment string) error {
	db := sqltool.Database{Client: p.Client, Function: r.function, Name: r.store}
	if _, err := db.Bookmark(cmd.Context(), ""); err != nil { // so that no data is sent to a node that refuses it
		return err
	}
	if err := confirmChange(cmd, &db, fmt.Sprintf("the restore undoes all writes to %s after %s", db, moment)); err != nil {
		return err
	}
	return saved.Export(func(file io.Reader) error {
		show := display.NewProgress(cmd.ErrOrStderr())
		result, err := db.Import(cmd.Context(), &progressReader{Reader: file, show: show, verb: "sent", shown: time.Now()})
		show.ClearPending()
		if err != nil {
			return err
		}
		return r.target.printResult(cmd, result, "restored %s to %s\n%s", saved.Describe(), moment, replacementHint(db, result))
	})
}

// restoredItems is the result of restoring a bucket or a blob store.
type restoredItems struct {
	Written  int    `json:"written"`
	Deleted  int    `json:"deleted"`
	UndoFile string `json:"undo_file,omitempty"`
}

func (r *restoreCommand) restoreItems(cmd *cobra.Command, p *admin.Person, saved restore.Store, moment string) (err error) {
	subject := r.store + " of " + r.function
	if r.item != "" {
		subject = fmt.Sprintf("%q in %s", r.item, subject)
	}
	if err := confirmOutage(cmd, fmt.Sprintf("the restore undoes all writes to %s after %s", subject, moment)); err != nil {
		return err
	}
	revert, extension, table := r.revertBucket, ".jsonl", ""
	if saved.Kind == state.KindBlob {
		revert, extension, table = r.revertBlobs, ".tar", blobPrefix
	}
	var undo *undoFile
	if !r.noUndo {
		if undo, err = r.createUndoFile(extension); err != nil {
			return fmt.Errorf("create the undo file: %w: choose another with --undo-file, or none with --no-undo", err)
		}
	}
	result, err := revert(cmd, p, saved, undo)
	if undo != nil {
		err = errors.Join(err, undo.close())
	}
	counts, hint := fmt.Sprintf("%d written, %d deleted", result.Written, result.Deleted), ""
	if undo != nil && exists(r.undoPath) {
		result.UndoFile, hint = r.undoPath, fmt.Sprintf("\nto undo it: perigee state import %s %s < '%s'", r.function, table+r.store, strings.ReplaceAll(r.undoPath, "'", `'\''`))
	}
	if err != nil {
		return fmt.Errorf("restore %s (%s): %w%s", subject, counts, err, hint)
	}
	return r.target.printResult(cmd, result, "restored %s to %s: %s%s\n", subject, moment, counts, hint)
}

// createUndoFile may use this machine, because the function's hard rules have allowed unpacking its data here.
func (r *restoreCommand) createUndoFile(extension string) (u *undoFile, err error) {
	if r.undoPath == "" {
		if r.undoPath, err = newUndoPath(r.function, r.store, extension, time.Now()); err != nil {
			return nil, err
		}
	}
	file, err := os.OpenFile(r.undoPath, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	return &undoFile{file: file}, err
}

func (r *restoreCommand) revertBlobs(cmd *cobra.Command, p *admin.Person, saved restore.Store, undo *undoFile) (restoredItems, error) {
	reverter := &blob.Reverter{Send: func(req *http.Request) (*http.Response, error) {
		return p.Blob(cmd.Context(), r.function, r.store, req)
	}}
	if undo != nil {
		reverter.Undo = undo.file
	}
	err := saved.RevertBlobs(reverter, r.item)
	return restoredItems{Written: reverter.Written, Deleted: reverter.Deleted}, err
}

// revertBucket leaves equal values alone, so that they keep their ETag and expiry, and cause no events.
func (r *restoreCommand) revertBucket(cmd *cobra.Command, p *admin.Person, saved restore.Store, undo *undoFile) (restoredItems, error) {
	send := func(req *http.Request) (*http.Response, error) {
		return p.Bucket(cmd.Context(), r.function, r.store, req)
	}
	var written, deleted atomic.Int64
	revert := func(e importRecord) error {
		present, err := readRecord(send, e.Key)
		if err != nil || present.sameValue(e) {
			return err
		}
		if undo != nil {
			if err := undo.add(present); err != nil {
				return err
			}
		}
		if err := writeRecord(send, nil, e); err != nil {
			return err
		}
		if e.Deleted {
			deleted.Add(1)
		} else {
			written.Add(1)
		}
		return nil
	}
	err := saved.BucketChanges(cmd.Context(), send, r.item, func(changes io.Reader) error {
		_, err := importKeys(changes, display.NewProgress(cmd.ErrOrStderr()), func(state.Exported) bool { return false }, revert)
		return err
	})
	return restoredItems{Written: int(written.Load()), Deleted: int(deleted.Load())}, err
}
