package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// newMetrics registers the node's gauges. nodeCertExpiry returns when the node certificate expires,
// webCertSecondsLeft the time until the first shared web certificate expires, and disk the free disk space.
func newMetrics(reg prometheus.Registerer, nodeCertExpiry func() time.Time, webCertSecondsLeft func() float64, disk func() (free float64, full bool)) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_certificate_left_seconds",
		Help: "Time until this node's certificate expires; negative if it has expired.",
	}, func() float64 { return time.Until(nodeCertExpiry()).Seconds() }), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_web_certificate_left_seconds",
		Help: "Time until the first public or imported certificate on this node expires; +Inf if there is none.",
	}, webCertSecondsLeft), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_disk_free_bytes",
		Help: "Free space on the disk that holds the data directory.",
	}, func() float64 { free, _ := disk(); return free }), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_disk_full",
		Help: "1 if the disk is full, otherwise 0. A full node keeps serving but accepts no new bundles.",
	}, func() float64 {
		if _, full := disk(); full {
			return 1
		}
		return 0
	}))
}

// newCAExpiryMetrics registers the metric for the earliest CA expiry.
func newCAExpiryMetrics(reg prometheus.Registerer, end time.Time) {
	reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_node_ca_left_seconds",
		Help: "Time until the first of the cluster's CA certificates expires. Only clients enforce this date.",
	}, func() float64 { return time.Until(end).Seconds() }))
}

// peerlinkRegistry is the peerlink.Registry that exports metrics to Prometheus.
type peerlinkRegistry struct{ prometheus.Registerer }

func (r peerlinkRegistry) Counter(name, help string, labels ...string) func(...string) peerlink.Counter {
	vec := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	r.MustRegister(vec)
	return func(values ...string) peerlink.Counter { return vec.WithLabelValues(values...) }
}

func (r peerlinkRegistry) Gauge(name, help string, labels ...string) func(...string) peerlink.Gauge {
	vec := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	r.MustRegister(vec)
	return func(values ...string) peerlink.Gauge { return vec.WithLabelValues(values...) }
}

func (r peerlinkRegistry) Histogram(name, help string, buckets []float64) peerlink.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
	r.MustRegister(h)
	return h
}
