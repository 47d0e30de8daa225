package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/cmd/perigee/storechange"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/backup/restore"
	"github.com/perigee-edge/perigee/storage/kv"
)

const (
	progressInterval = 2 * time.Second

	// blobPrefix selects a blob store that has the name of another store.
	blobPrefix = "blob."
)

// stateImport is one run of `perigee state import`.
type stateImport struct {
	target                *clusterTarget
	keepExpired, internal bool
	undoPath              string

	admin          *admin.UserClient
	function, name string
	live           perigee.Manifest // live is empty if the function was removed.
	kind, stored   string           // see findStore
	present        admin.State
	undo           *os.File
}

func newStateImport(t *clusterTarget) *cobra.Command {
	i := &stateImport{target: t}
	c := &cobra.Command{
		Use:   "import FUNCTION BUCKET",
		Short: "Import keys and values from standard input",
		Long: "Import reads the JSON Lines format of `perigee state export`. Each record needs \"key\" and either\n" +
			"\"value\" or \"base64\". Existing keys are overwritten, and other keys are left alone. If any record is\n" +
			"invalid, or the input exceeds a limit of the store, nothing is written. To check that first,\n" +
			"input from a pipe is copied to the temporary directory.\n\n" +
			"Imported values get a new ETag and modification time, so their TTL starts again. Records that have\n" +
			"already expired according to their \"modified\" field and the bucket's TTL are skipped.\n\n" +
			"With --undo-file, import first saves the data that it overwrites. Importing that file undoes the import.\n" +
			"On a terminal, this is the default for a store with data, unless the function has hard placement rules.\n\n" +
			"If BUCKET names a blob store, the input is a tar archive, and each file becomes an object with a new upload\n" +
			"time. If it names a class of Durable Objects, the input is an export of the same namespace, and replaces\n" +
			"the objects that it contains. For a SQL database, use `perigee sql import`. Write blob.NAME for a blob store\n" +
			"that has the name of another store.",
		Example: "  perigee state import shop carts < carts.jsonl",
		RunE:    i.run,
	}
	c.Flags().BoolVar(&i.keepExpired, "keep-expired", false, "also import records that have already expired")
	c.Flags().StringVar(&i.undoPath, "undo-file", "", "save the earlier values, blobs or objects in this new `FILE`; empty saves none")
	c.Flags().BoolVar(&i.internal, "internal", false, "allow a bucket whose name starts with _, for example to recover queued messages that a promotion set aside")
	return c
}

// findStore returns the perigee.KeptStore.Kind and the stored name for either name of a store. If it is declared twice, it chooses
// as `perigee state export` does.
func findStore(m *perigee.Manifest, name string) (kind, stored string) {
	for _, s := range manifest.Stores(m) {
		switch {
		case s.Name != name && s.Stored != name:
		case s.Kind != manifest.Objects:
			return s.Kind.Listed, s.Stored
		case s.IsOwn(): // the name of a class may also be the namespace of a deleted one
			return s.Kind.Listed, name
		}
	}
	return "", name
}

func (i *stateImport) run(cmd *cobra.Command, args []string) (err error) {
	i.function, i.name, i.stored = args[0], args[1], args[1]
	if err := checkNotInternal(i.name); err != nil && !i.internal {
		return fmt.Errorf("%w, or add --internal to restore an export of this bucket", err)
	}
	if i.admin, err = i.target.stateClient(cmd.Context(), i.function); err != nil {
		return err
	}
	if i.present, err = i.admin.State(cmd.Context(), i.function); err != nil {
		return err
	}
	if fn, _, err := i.admin.Function(cmd.Context(), i.function); err == nil { // the bucket request explains any error
		if err := i.selectStore(cmd, fn.Function); err != nil {
			return err
		}
	}
	if i.undo, err = restore.CreateUndoFile(i.undoPath); err != nil {
		return undoFileError(err)
	}
	if i.undo != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "saving the earlier values in %s: import that file to undo this import, and delete it when you no longer need it\n", i.undoPath)
	}
	if i.kind == "" {
		err = i.importBucket(cmd)
	} else {
		err = i.importArchive(cmd)
	}
	_, errClose := restore.CloseUndoFile(i.undo)
	return errors.Join(err, errClose)
}

func (i *stateImport) selectStore(cmd *cobra.Command, fn *perigee.Function) error {
	i.live = fn.Live.Manifest
	if name, ok := strings.CutPrefix(i.name, blobPrefix); ok {
		i.live, i.name = perigee.Manifest{Blobs: i.live.Blobs}, name
	}
	i.kind, i.stored = findStore(&i.live, i.name)
	if i.kind == perigee.KindSQL {
		return fmt.Errorf("%s is a SQL database: use `perigee sql import %s %[1]s FILE`", i.name, i.function)
	}
	if workflow, ok := perigee.WorkflowOfClass(i.stored); ok && i.kind == perigee.KindObjects {
		return fmt.Errorf("the instances of the Workflow %s cannot be imported, because they would repeat the effects of the originals: "+
			"start new ones with `perigee workflow run`, or use `perigee restore --function %s`", workflow, i.function)
	}
	if namespace, ok := manifest.NamespaceOf(&i.live, i.stored); ok && i.kind == perigee.KindObjects {
		i.stored = namespace
	}
	return i.announceOverwriting(cmd, fn)
}

// announceOverwriting chooses the undo file, or else warns if the store has data. It cannot ask, because the data is on
// standard input. A script gets no file by default, because nobody would know of that copy of the data.
func (i *stateImport) announceOverwriting(cmd *cobra.Command, fn *perigee.Function) (err error) {
	k, found := storechange.Find(i.present, i.kind, i.stored)
	if i.undoPath != "" || (found && !k.HasData()) {
		return nil
	}
	confined := i.kind == perigee.KindObjects && len(remote.CellJurisdictions(i.present, i.function)) > 0
	if !confined && !cmd.Flags().Changed("undo-file") && display.NewProgress(cmd.ErrOrStderr()).IsTerminal {
		if i.undoPath, err = defaultUndoPath(fn, i.kind, i.stored, time.Now()); err != nil {
			return undoFileError(err)
		}
	}
	if found && i.undoPath == "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the import overwrites entries with the same names in %s, and only an earlier `perigee state export` can undo that\n", kv.Describe(k))
		printCluster(cmd)
	}
	return nil
}

func (i *stateImport) importBucket(cmd *cobra.Command) error {
	bucket := kv.Via(i.admin, i.function, i.name)
	if err := bucket.CheckAccess(cmd.Context()); err != nil { // before the node gets any value
		return err
	}
	k, _ := storechange.Find(i.present, "", i.stored)
	ttl, show, shown := k.Limits.Age, display.NewProgress(cmd.ErrOrStderr()), time.Now()
	b := &restore.BucketImport{
		Bucket:       bucket,
		Space:        restore.SpaceOf(i.present, &i.live, "", i.stored),
		KeepsHistory: manifest.ByStoredName(i.live.State)[i.stored].History > 0,
		Undo:         i.undo,
		Progress: func(changed int) {
			if time.Since(shown) > progressInterval {
				show.ShowPending("%s written", display.Plural(changed, "key"))
				shown = time.Now()
			}
		},
	}
	if ttl > 0 && !i.keepExpired {
		b.Oldest = time.Now().Add(-ttl)
	}
	err := b.Import(cmd.Context(), cmd.InOrStdin())
	show.ClearPending()
	n := b.Written + b.Deleted
	if err != nil {
		return fmt.Errorf("after %s: %w", display.Plural(n, "key"), err)
	}
	text := display.Plural(n, "key") + " written"
	if ttl > 0 {
		text += fmt.Sprintf(", expiring in %v", perigee.Duration(ttl))
	}
	if b.Expired > 0 {
		text += fmt.Sprintf("; %s skipped (use --keep-expired to import them)", display.Plural(b.Expired, "expired key"))
	}
	return i.target.printResult(cmd, map[string]int{"keys": n, "expired": b.Expired}, "%s\n", text)
}

func (i *stateImport) importArchive(cmd *cobra.Command) (err error) {
	show := display.NewProgress(cmd.ErrOrStderr())
	transfer := show.StartTransfer("sending the objects", 0)

	var n int
	if i.kind == perigee.KindObjects {
		n, err = i.objects(cmd.Context(), transfer).Import(cmd.InOrStdin())
	} else {
		send := func(r *http.Request) (*http.Response, error) {
			if r.ContentLength > 0 {
				r.Body = struct {
					io.Reader
					io.Closer
				}{transfer.Reader(r.Body), r.Body}
			}
			return i.admin.Blob(cmd.Context(), i.function, i.name, r)
		}
		n, err = restore.ImportBlobs(send, restore.SpaceOf(i.present, &i.live, i.kind, i.stored), i.undo, cmd.InOrStdin())
	}
	show.ClearPending()
	if err != nil {
		return fmt.Errorf("after %s: %w", display.Plural(n, "object"), err)
	}
	return i.target.printResult(cmd, map[string]int{"keys": n}, "%s written\n", display.Plural(n, "object"))
}

// objects passes each object through a node in its jurisdiction.
func (i *stateImport) objects(ctx context.Context, transfer *display.Transfer) restore.ObjectImport {
	class, _ := manifest.ClassOf(&i.live, i.stored)
	connect := func(j objectid.Jurisdiction) (*admin.UserClient, error) {
		return i.target.withinJurisdiction(ctx, i.admin, i.function, j)
	}
	return restore.ObjectImport{
		Class: class,
		Size:  i.live.Objects[class].Size,
		Undo:  i.undo,
		Send: func(archive io.Reader) (int, error) {
			return remote.ImportObjects(ctx, i.function, i.name, transfer.Reader(archive), connect)
		},
		Export: func(j objectid.Jurisdiction) (io.ReadCloser, error) {
			p, err := connect(j)
			if err != nil {
				return nil, err
			}
			return p.ExportObjects(ctx, i.function, i.stored, []string{j.String()})
		},
	}
}
