package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/storage/blob"
)

// S3Service describes a bucket of an S3 service that blob stores may use.
type S3Service = blob.S3Config

func (n *Node) initBlobs() {
	n.blobs = blob.New(blob.Config{
		Groups:   n.groups,
		Self:     n.Claims(),
		View:     n.View,
		Full:     n.disk.Full,
		S3:       n.cfg.S3,
		EmbedAll: n.cfg.EmbedBlobs,
		TempDir:  string(n.cfg.Dir),
		Observe:  newBlobRequestMetrics(n.metricsRegistry),
		Logger:   n.log,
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
