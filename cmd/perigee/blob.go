package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/cmd/perigee/remote"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/runtime/host/assets"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/kv"
)

func newBlob(t *clusterTarget) *cobra.Command {
	return newCommandGroup("blob", "Manage the files in blob stores",
		newBlobLs(t), newBlobGet(t), newBlobPut(t), newBlobRm(t), newDrop(t, perigee.KindBlob, "STORE"),
		newBlobMove(t), newBlobSign(t), newBlobRevokeURLs(t), newBlobProxy(t))
}

// blobObject has the fields of an object's description that the commands print.
type blobObject struct {
	Key      string `json:"key"`
	Size     int64  `json:"size"`
	ETag     string `json:"etag"`
	Uploaded int64  `json:"uploaded"` // in Unix milliseconds
}

// blobJSON sends a request to the store that args names, and decodes the response.
func blobJSON(ctx context.Context, p *admin.UserClient, args []string, r *http.Request, out any) error {
	resp, err := p.Blob(ctx, args[0], args[1], r)
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(resp.Body).Decode(out), resp.Body.Close())
}

func newBlobLs(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "ls [FUNCTION [STORE [PREFIX]]]",
		Short:   "List blob stores, or the objects in one",
		Long:    "With a store, ls lists its objects in the order of their keys.",
		Example: "  perigee blob ls shop photos\n  perigee blob ls shop photos products/",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) < 2 {
				return t.listBlobStores(cmd, strings.Join(args, ""))
			}
			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			out, all, query := display.NewTable("KEY", "SIZE", "AGE", "ETAG"), []blobObject{}, url.Values{"prefix": args[2:]}
			out.EmptyMessage = "no matching objects"
			for {
				var page struct {
					Objects []blobObject
					Cursor  string
				}
				if err := blobJSON(cmd.Context(), p, args, remote.BlobRequest(http.MethodGet, query, nil), &page); err != nil {
					return err
				}
				for _, o := range page.Objects {
					out.AddRow(strconv.Quote(o.Key), display.Size(perigee.Bytes(o.Size)), display.Age(time.UnixMilli(o.Uploaded)), o.ETag)
				}
				all = append(all, page.Objects...)
				if page.Cursor == "" {
					return t.printTable(cmd, all, out)
				}
				query.Set("cursor", page.Cursor)
			}
		},
	}
}

// listBlobStores lists the stores of a function, or of all functions for "", as their primaries see them.
func (t *clusterTarget) listBlobStores(cmd *cobra.Command, function string) error {
	s, err := t.loadState(cmd.Context(), function)
	if err != nil {
		return err
	}
	list, out := []perigee.KeptStore{}, display.NewTable("FUNCTION", "STORE", "NODE", "ROLE", "SIZE")
	out.EmptyMessage = "no blob stores on the running nodes"
	for _, k := range s.Blobs {
		if k.Role == kv.KeptPrimary || k.Role == kv.KeptRemoved {
			list = append(list, k)
			out.AddRow(k.Function, k.Bucket, string(k.Node), formatBucketRole(k), formatStoreSize(k))
		}
	}
	printStateProblems(cmd.ErrOrStderr(), s)
	return t.printTable(cmd, list, out)
}

func newBlobGet(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "get FUNCTION STORE KEY [FILE]",
		Short:   "Download an object to a file, or to standard output",
		Example: "  perigee blob get shop photos products/tea.jpg tea.jpg",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			resp, err := p.Blob(cmd.Context(), args[0], args[1], remote.BlobRequest(http.MethodGet, url.Values{"key": {args[2]}}, nil))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if len(args) > 3 {
				show := display.NewProgress(cmd.ErrOrStderr())
				err = saveDownload(args[3], show.StartTransfer("receiving the object", resp.ContentLength).Reader(resp.Body))
				show.ClearPending()
			} else {
				out, done := meteredOutput(cmd, "receiving the object", resp.ContentLength)
				_, err = io.Copy(out, resp.Body)
				done()
			}
			if err != nil {
				return fmt.Errorf("download %s: %w", args[2], err)
			}
			return nil
		}),
	}
}

// saveDownload replaces a file only by a complete download.
func saveDownload(file string, body io.Reader) error {
	if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file: name one, or redirect the standard output", file)
	}
	f, err := os.CreateTemp(filepath.Dir(file), ".perigee-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = io.Copy(f, body)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	return osfile.Rename(f.Name(), file)
}

func newBlobPut(t *clusterTarget) *cobra.Command {
	var mediaType string
	c := &cobra.Command{
		Use:     "put FUNCTION STORE KEY [FILE]",
		Short:   "Upload a file, or standard input, as an object",
		Example: "  perigee blob put shop photos products/tea.jpg tea.jpg\n  tar cz logs | perigee blob put shop archive logs.tgz --type application/gzip",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := blob.CheckContentType(mediaType); err != nil {
				return fmt.Errorf("invalid --type: %w", err)
			}

			body, size := cmd.InOrStdin(), int64(-1)
			if len(args) > 3 {
				f, err := os.Open(args[3])
				if err != nil {
					return err
				}
				defer f.Close()
				if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
					size = info.Size()
				}
				body = f
			}

			p, err := t.stateClient(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			// No data is sent to a node that may not handle it.
			if err := blobJSON(cmd.Context(), p, args, remote.BlobRequest(http.MethodGet, url.Values{"limit": {"1"}}, nil), new(any)); err != nil {
				return err
			}

			show := display.NewProgress(cmd.ErrOrStderr())
			r := remote.BlobRequest(http.MethodPut, url.Values{"key": {args[2]}}, show.StartTransfer("sending the object", size).Reader(body))
			r.ContentLength = size
			if mediaType := cmp.Or(mediaType, assets.MediaType(args[2])); mediaType != "" {
				r.Header.Set("Content-Type", mediaType)
			}

			var o blobObject
			err = blobJSON(cmd.Context(), p, args, r, &o)
			show.ClearPending()
			if err != nil {
				return err
			}
			return t.printResult(cmd, o, "wrote %s (%s), ETag %s\n", o.Key, display.Size(perigee.Bytes(o.Size)), o.ETag)
		},
	}

	c.Flags().StringVar(&mediaType, "type", "", "media `TYPE` of the object (default: by the key's extension)")
	return c
}

func newBlobRm(t *clusterTarget) *cobra.Command {
	return &cobra.Command{
		Use:     "rm FUNCTION STORE KEY...",
		Short:   "Delete objects",
		Example: "  perigee blob rm shop photos products/tea.jpg",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			if err := confirmOutage(cmd, fmt.Sprintf("deleting %s from blob store %s of %s cannot be undone", display.List(args[2:]), args[1], args[0])); err != nil {
				return err
			}
			for _, key := range args[2:] {
				resp, err := p.Blob(cmd.Context(), args[0], args[1], remote.BlobRequest(http.MethodDelete, url.Values{"key": {key}}, nil))
				if err != nil {
					return fmt.Errorf("delete %s: %w", key, err)
				}
				resp.Body.Close()
			}
			return t.printResult(cmd, struct{}{}, "deleted %s\n", display.List(args[2:]))
		}),
	}
}

func newBlobMove(t *clusterTarget) *cobra.Command {
	var to string
	var abortUploads bool
	c := &cobra.Command{
		Use:   "move FUNCTION STORE --to LOCATION",
		Short: "Move a blob store between the nodes and an S3 service",
		Long: "Move copies all objects while the function keeps using the store, pauses writes for a moment to switch over,\n" +
			"and deletes the objects in the old location. No acknowledged write is lost. All revisions follow the store to\n" +
			"its new location. Afterwards, set `store` in perigee.toml to match.\n\n" +
			"Repeat the command to continue an interrupted move. To cancel one, move the store to its present location.",
		Example: "  perigee blob move shop photos --to s3:media\n  perigee blob move shop photos --to embedded",
		RunE: withFunctionClient(t.stateClient, func(cmd *cobra.Command, args []string, p *admin.UserClient) error {
			if abortUploads {
				if err := confirmOutage(cmd, fmt.Sprintf("the move discards all unfinished uploads to blob store %s of %s", args[1], args[0])); err != nil {
					return err
				}
			}

			progress := display.NewProgress(cmd.ErrOrStderr())
			describe := func(m admin.BlobMove) string {
				return fmt.Sprintf("copied %s (%s)", display.Plural(int(m.Objects), "object"), display.Size(perigee.Bytes(m.Bytes)))
			}
			moved, err := p.MoveBlobs(cmd.Context(), args[0], args[1], to, abortUploads, func(m admin.BlobMove) { progress.ShowPending("%s", describe(m)) })
			progress.ClearPending()
			if err != nil {
				return err
			}

			setting := fmt.Sprintf("store = %q", to)
			if to == "embedded" {
				setting = "no store key"
			}
			return t.printResult(cmd, moved, "%s; %s is in %s\nnext: make sure that [blob.%[2]s] in perigee.toml has %[4]s, and deploy\n", describe(moved), args[1], to, setting)
		}),
	}

	c.Flags().StringVar(&to, "to", "", "the new `LOCATION`: embedded, or s3:NAME for a service in the nodes' settings")
	c.Flags().BoolVar(&abortUploads, "abort-uploads", false, "discard unfinished multipart uploads instead of refusing the move")
	_ = c.MarkFlagRequired("to") // the flag exists
	return c
}
