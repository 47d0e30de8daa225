package worker

import (
	"iter"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/runtime/container/process"
)

// Metrics holds the replicator's metrics.
type Metrics struct {
	fetches          *prometheus.CounterVec
	slices           *prometheus.CounterVec
	revisionsByState *prometheus.GaugeVec
	containers       *process.Metrics
}

// NewMetrics creates and registers the metrics.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{
		fetches: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_node_fetches_total",
			Help: "Bundle downloads from other nodes. Label outcome: ok, failed.",
		}, []string{"outcome"}),
		slices: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_node_slices_total",
			Help: "Bundle chunks requested from other nodes. " +
				"Label outcome: ok, useless (another node was faster), busy, absent, wrong (corrupt; the sender is avoided for " +
				"ten minutes), refused, stalled, failed (network error), lost (local write error).",
		}, []string{"outcome"}),
		revisionsByState: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "perigee_node_revisions",
			Help: "Revisions on this node. " +
				"Label state: warm (loaded), held (on disk only), missing (assigned to this node but not available yet).",
		}, []string{"state"}),
		containers: process.NewMetrics(reg),
	}
	reg.MustRegister(m.fetches, m.slices, m.revisionsByState)
	return m
}

func (m *Metrics) countDownload(err error) {
	outcome := "ok"
	if err != nil {
		outcome = "failed"
	}
	m.fetches.WithLabelValues(outcome).Inc()
}

// setRevisionGauges updates the gauges of stored, loaded and missing revisions.
func (m *Metrics) setRevisionGauges(here iter.Seq2[perigee.RevisionID, *localRevision], missing int) {
	all, warm := 0, 0
	for _, h := range here {
		all++
		if h.replicaState == perigee.Warm {
			warm++
		}
	}
	m.revisionsByState.WithLabelValues("warm").Set(float64(warm))
	m.revisionsByState.WithLabelValues("held").Set(float64(all - warm))
	m.revisionsByState.WithLabelValues("missing").Set(float64(missing))
}
