package adminapi

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/blob/s3api"
	"github.com/perigee-edge/perigee/storage/group"
)

// blobUploadTimeout limits the upload of one object through the admin API. A stalled one ends much earlier.
const blobUploadTimeout = 24 * time.Hour

// Blobs serves the contents of blob stores, and moves them.
type Blobs struct {
	*Member

	Stores *blob.Service
}

// serveBlob performs a blob request as if the function had made it. The request URI is in the query string.
func (api *Blobs) serveBlob(w http.ResponseWriter, r *http.Request) {
	relayBlobRequest(w, r, func(in *http.Request) *http.Response {
		return api.Stores.Do(r.PathValue("function"), r.PathValue("store"), in)
	})
}

// serveS3 is serveBlob with S3's API. It offers only the stores that the function owns, because the key may not cover others.
func (api *Blobs) serveS3(w http.ResponseWriter, r *http.Request) {
	function, only := r.PathValue("function"), r.URL.Query().Get("store")
	if err := group.Allows(api.View(), function, api.Claims()); err != nil {
		WriteError(w, http.StatusForbidden, err)
		return
	}
	server := &s3api.Server{Open: func(name string) (blob.Store, error) { return api.Stores.Open(function, name, nil), nil }}
	if fn := api.View().Desired.Functions[function]; fn != nil {
		for name, declared := range fn.Live.Manifest.Blobs {
			if declared.Function == "" && (only == "" || only == name) {
				server.Buckets = append(server.Buckets, name)
			}
		}
	}
	if len(server.Buckets) == 0 {
		WriteError(w, http.StatusNotFound, fmt.Errorf("%s owns no such blob store: `perigee state ls` lists the stores and their functions", function))
		return
	}
	slices.Sort(server.Buckets)
	relayBlobRequest(w, r, server.Serve)
}

func relayBlobRequest(w http.ResponseWriter, r *http.Request, serve func(*http.Request) *http.Response) {
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		WriteError(w, http.StatusBadRequest, err)
		return
	}
	in := r.WithContext(r.Context())
	in.URL, in.Body = u, io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(blobUploadTimeout)))
	_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the default for mesh streams is too short for a copy
	resp := serve(in)
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	out := peercall.PacedWriter(w)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(out, resp.Body); err != nil { // the client must not mistake a part for the whole
		panic(http.ErrAbortHandler)
	}
}

// serveBlobMove moves a store's objects, and streams the progress.
func (api *Blobs) serveBlobMove(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	to, err := blob.ParseLocation(q.Get("to"))
	if err != nil {
		WriteError(w, http.StatusBadRequest, err)
		return
	}
	progress, done := make(chan admin.BlobMove, 1), make(chan error, 1)
	go func() {
		done <- api.Stores.Move(r.Context(), r.PathValue("function"), r.PathValue("store"), to, blob.MoveOptions{
			AbortUploads: q.Get("abort-uploads") == "1",
			Progress: func(objects, bytes int64) {
				select { // replace the report that was not sent yet
				case <-progress:
				default:
				}
				progress <- admin.BlobMove{Objects: objects, Bytes: bytes}
			},
		})
	}()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	var last admin.BlobMove
	for begun := false; !last.Done && last.Error == ""; begun = true {
		select {
		case <-ticker.C:
		case err = <-done:
			last.Done = err == nil
		}
		select {
		case p := <-progress:
			last.Objects, last.Bytes = p.Objects, p.Bytes
		default:
		}
		if err != nil && !begun {
			WriteError(w, blob.StatusOf(err), err)
			return
		} else if err != nil {
			last.Error = err.Error()
		}
		_ = json.NewEncoder(peercall.PacedWriter(w)).Encode(last) // a client that has left cancels the move
		_ = http.NewResponseController(w).Flush()
	}
}
