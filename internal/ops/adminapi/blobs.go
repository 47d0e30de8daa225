package node

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/internal/storage/blob"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/control"
)

// S3Service describes a bucket of an S3 service that blob stores may use.
type S3Service = blob.S3Config

// blobUploadTimeout limits the upload of one object through the admin API. A stalled one ends much earlier.
const blobUploadTimeout = 24 * time.Hour

func (n *Node) initBlobs() {
	n.blobs = blob.New(blob.Config{
		Groups: n.state.Groups(), Self: n.Claims(), View: n.View, Full: n.disk.Full, S3: n.cfg.S3, EmbedAll: n.cfg.EmbedBlobs,
		Observe: newBlobRequestMetrics(n.metricsRegistry), Logger: n.log,
	})
}

func newBlobRequestMetrics(reg prometheus.Registerer) func(write bool, status int, elapsed time.Duration) {
	return newStorageRequestMetrics(reg, prometheus.CounterOpts{
		Name: "perigee_blob_requests_total",
		Help: "Blob requests of the functions on this node. Label operation: read, write. " +
			"Label outcome: ok (including a missing key or a failed condition), invalid, full, failed.",
	}, prometheus.HistogramOpts{
		Name:    "perigee_blob_request_seconds",
		Help:    "Time until the response to a blob request begins, which includes an upload. Label operation: read, write.",
		Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10, 60},
	})
}

// serveBlob performs a blob request as if the function had made it. The request URI is in the query string.
func (n *Node) serveBlob(w http.ResponseWriter, r *http.Request) {
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, err)
		return
	}
	in := r.WithContext(r.Context())
	in.URL, in.Body = u, io.NopCloser(control.PacedReader(w, r, time.Now().Add(blobUploadTimeout)))
	resp := n.blobs.Do(r.PathValue("function"), r.PathValue("store"), in)
	defer resp.Body.Close()
	maps.Copy(w.Header(), resp.Header)
	out := control.PacedWriter(w)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(out, resp.Body); err != nil { // the client must not mistake a part for the whole
		panic(http.ErrAbortHandler)
	}
}

// serveBlobMove moves a store's objects, and streams the progress.
func (n *Node) serveBlobMove(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	to, err := blob.ParseLocation(q.Get("to"))
	if err != nil {
		writeJSONError(w, http.StatusBadRequest, err)
		return
	}
	progress, done := make(chan admin.BlobMove, 1), make(chan error, 1)
	go func() {
		done <- n.blobs.Move(r.Context(), r.PathValue("function"), r.PathValue("store"), to, blob.MoveOptions{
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
			writeJSONError(w, blob.StatusOf(err), err)
			return
		} else if err != nil {
			last.Error = err.Error()
		}
		_ = json.NewEncoder(control.PacedWriter(w)).Encode(last) // a client that has left cancels the move
		_ = http.NewResponseController(w).Flush()
	}
}
