package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cli/display"
	"github.com/perigee-edge/perigee/internal/cli/remote"
	"github.com/perigee-edge/perigee/internal/cli/storechange"
	"github.com/perigee-edge/perigee/internal/cluster/objectaccess"
	"github.com/perigee-edge/perigee/internal/cluster/storename"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/state"
)

const (
	importConcurrency = 32 // concurrent writes, to hide the network latency
	progressInterval  = 2 * time.Second

	// blobPrefix selects a blob store that has the name of another store.
	blobPrefix = "blob."
)

func newStateImport(t *clusterTarget) *cobra.Command {
	var keepExpired, internal bool
	var undoPath string
	c := &cobra.Command{
		Use: "import FUNCTION BUCKET", Short: "Import keys and values from standard input", Args: exactArgs("FUNCTION", "BUCKET"),
		Long: "Import reads the JSON Lines format of `perigee state export`. Each record needs \"key\" and either\n" +
			"\"value\" or \"base64\". Existing keys are overwritten, and other keys are left alone. Import stops at\n" +
			"the first invalid record; the records before it have been written.\n\n" +
			"Imported values get a new ETag and modification time, so their TTL starts again. Records that have\n" +
			"already expired according to their \"modified\" field and the bucket's TTL are skipped.\n\n" +
			"With --undo-file, import first saves each value that it overwrites. Importing that file undoes the import.\n" +
			"On a terminal, this is the default for a bucket with data, unless the function has hard placement rules.\n\n" +
			"If BUCKET names a blob store, the input is a tar archive, and each file becomes an object with a new upload\n" +
			"time. If it names a class of Durable Objects, the input is an export of the same namespace, and replaces\n" +
			"the objects that it contains. For a SQL database, use `perigee sql import`. Write blob.NAME for a blob store\n" +
			"that has the name of another store.",
		Example: "  perigee state import shop carts < carts.jsonl",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkNotInternal(args[1]); err != nil && !internal {
				return fmt.Errorf("%w, or add --internal to restore an export of this bucket", err)
			}
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			kind, stored := "", args[1]
			if fn, _, err := p.Function(cmd.Context(), args[0]); err == nil { // the bucket request explains any error
				m := fn.Live.Manifest
				if name, ok := strings.CutPrefix(args[1], blobPrefix); ok {
					m, args[1] = perigee.Manifest{Blobs: m.Blobs}, name
				}
				kind, stored = findStore(&m, args[1])
				if undoPath, err = announceOverwriting(cmd, p, fn.Function, kind, stored, undoPath); err != nil {
					return err
				}
				switch kind {
				case state.KindSQL:
					return fmt.Errorf("%s is a SQL database: use `perigee sql import %s %[1]s FILE`", args[1], args[0])
				case state.KindBlob, state.KindObjects:
					var n int
					if kind == state.KindObjects {
						n, err = t.importObjects(cmd.Context(), p, args[0], args[1], cmd.InOrStdin())
					} else {
						n, err = remote.ImportBlobs(cmd.Context(), p.Client, args[0], args[1], cmd.InOrStdin())
					}
					if err != nil {
						return fmt.Errorf("after %s: %w", display.Plural(n, "object"), err)
					}
					return t.printResult(cmd, map[string]int{"keys": n}, "%s written\n", display.Plural(n, "object"))
				}
			}
			if err := checkBucketAccess(cmd.Context(), p, args[0], args[1]); err != nil {
				return err
			}
			ttl, err := bucketTTL(cmd.Context(), p, args[0], stored)
			if err != nil {
				return err
			}
			expired := 0
			skip := func(e state.Exported) bool {
				if keepExpired || ttl == 0 || e.Modified.IsZero() || time.Since(e.Modified) <= ttl {
					return false
				}
				expired++
				return true
			}
			send := func(r *http.Request) (*http.Response, error) { return p.Bucket(cmd.Context(), args[0], args[1], r) }
			var undo *undoFile
			if undoPath != "" {
				if undo, err = createUndoFile(undoPath, send); err != nil {
					return err
				}
				fmt.Fprintf(cmd.ErrOrStderr(), "saving the earlier values in %s: import that file to undo this import, and delete it when you no longer need it\n", undoPath)
			}
			n, err := importKeys(cmd.InOrStdin(), display.NewProgress(cmd.ErrOrStderr()), skip, func(e importRecord) error { return writeRecord(send, undo, e) })
			if undo != nil {
				err = errors.Join(err, undo.close())
			}
			if err != nil {
				return fmt.Errorf("after %s: %w", display.Plural(n, "key"), err)
			}
			text := display.Plural(n, "key") + " written"
			if ttl > 0 {
				text += fmt.Sprintf(", expiring in %v", perigee.Duration(ttl))
			}
			if expired > 0 {
				text += fmt.Sprintf("; %s skipped (use --keep-expired to import them)", display.Plural(expired, "expired key"))
			}
			return t.printResult(cmd, map[string]int{"keys": n, "expired": expired}, "%s\n", text)
		},
	}
	c.Flags().BoolVar(&keepExpired, "keep-expired", false, "also import records that have already expired")
	c.Flags().StringVar(&undoPath, "undo-file", "", "save the earlier values of a bucket in this new `FILE`; empty saves none")
	c.Flags().BoolVar(&internal, "internal", false, "allow a bucket whose name starts with _, for example to recover queued messages that a promotion set aside")
	return c
}

// findStore returns the state.Kept.Kind and the stored name for either name of a store. If it is declared twice, it chooses
// as `perigee state export` does.
func findStore(m *perigee.Manifest, name string) (kind, stored string) {
	if b, ok := m.State[storename.Declared(m.State, name)]; ok {
		return "", cmp.Or(b.StoredAs, name)
	}
	if d, ok := m.SQL[storename.Declared(m.SQL, name)]; ok {
		return state.KindSQL, cmp.Or(d.StoredAs, name)
	}
	if b, ok := m.Blobs[storename.Declared(m.Blobs, name)]; ok {
		return state.KindBlob, cmp.Or(b.StoredAs, name)
	}
	if _, ok := objectaccess.Class(m, name); ok {
		return state.KindObjects, name
	}
	if _, ok := objectaccess.Namespace(m, name); ok { // the name may also be the namespace of a deleted class
		return state.KindObjects, name
	}
	return "", name
}

// announceOverwriting returns the path of the undo file, or else warns if the store has data. It cannot ask, because the data
// is on standard input. A script gets no file by default, because nobody would know of that copy of the data.
func announceOverwriting(cmd *cobra.Command, p *admin.Person, fn *perigee.Function, kind, stored, undoPath string) (string, error) {
	switch {
	case kind == state.KindSQL, kind == "" && undoPath != "":
		return undoPath, nil
	case undoPath != "":
		return "", usageErrorf("--undo-file works only for a bucket: save this store with `perigee state export` first")
	}
	if namespace, ok := objectaccess.Namespace(&fn.Live.Manifest, stored); ok && kind == state.KindObjects {
		stored = namespace
	}
	s, _ := p.State(cmd.Context(), fn.Name) // the import explains a failure
	k, found := storechange.Find(s, kind, stored)
	if found && !k.HasData() {
		return "", nil
	}
	if kind == "" && !cmd.Flags().Changed("undo-file") && display.NewProgress(cmd.ErrOrStderr()).IsTerminal {
		if path, err := defaultUndoPath(fn, stored, time.Now()); err != nil {
			return "", undoFileError(err)
		} else if path != "" {
			return path, nil
		}
	}
	if found {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the import overwrites entries with the same names in %s, and only an earlier `perigee state export` can undo that\n", k.Describe())
	}
	return "", nil
}

// writeRecord applies a record to a bucket. undo may be nil.
func writeRecord(send func(*http.Request) (*http.Response, error), undo *undoFile, e importRecord) error {
	if undo != nil {
		if err := undo.save(e.Key); err != nil {
			return fmt.Errorf("save the earlier value of %q: %w", e.Key, err)
		}
	}
	r := remote.KeyRequest(http.MethodPut, e.Key, "", bytes.NewReader(e.Data()))
	if e.Deleted {
		r = remote.KeyRequest(http.MethodDelete, e.Key, "", nil)
	} else if e.Type != "" {
		r.Header.Set("Content-Type", e.Type)
	}
	resp, err := send(r)
	if err != nil {
		return fmt.Errorf("write %q: %w", e.Key, err)
	}
	return resp.Body.Close()
}

// bucketTTL returns the TTL that is in effect for a bucket, or zero.
func bucketTTL(ctx context.Context, p *admin.Person, function, bucket string) (ttl time.Duration, err error) {
	s, err := p.State(ctx, function)
	for _, k := range s.Buckets {
		if k.Bucket == bucket && (k.Role == state.KeptHome || k.Role == state.KeptNATS) {
			ttl = k.Limits.Age
		}
	}
	return ttl, err
}

// importKeys calls put concurrently for the records of an export and returns how many were written. If a key is
// repeated, the later record wins.
func importKeys(from io.Reader, show *display.Progress, skip func(state.Exported) bool, put func(importRecord) error) (written int, err error) {
	defer show.ClearPending()
	in, err := newImportReader(from)
	if err != nil {
		return 0, err
	}
	results, keys := make(chan error, importConcurrency), map[string]bool{}
	wait := func() {
		for range len(keys) {
			if failed := <-results; failed != nil {
				err = cmp.Or(err, failed)
			} else {
				written++
			}
		}
		clear(keys)
	}
	defer wait()
	for shown := time.Now(); ; {
		e, invalid := in.next()
		switch {
		case invalid == io.EOF:
			return written, nil
		case invalid != nil:
			return written, invalid
		case skip(e.Exported):
			continue
		}
		if keys[e.Key] || len(keys) == importConcurrency {
			if wait(); err != nil {
				return written, err
			}
		}
		keys[e.Key] = true
		go func() { results <- put(e) }()
		if time.Since(shown) > progressInterval {
			show.ShowPending("%s written", display.Plural(written, "key"))
			shown = time.Now()
		}
	}
}
