package egress

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics holds the outbound traffic metrics, which docs/reference/metrics.md describes.
type Metrics struct {
	requests      *prometheus.CounterVec
	inFlight      prometheus.Gauge
	openConns     prometheus.Gauge
	receivedBytes prometheus.Counter
}

// NewMetrics makes the metrics and registers them, unless reg is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_egress_requests_total",
			Help: "Outbound requests from functions to origins and to other functions. " +
				"Label outcome: ok, denied, limited, canceled, failed.",
		}, []string{"outcome"}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_egress_inflight_requests",
			Help: "Outbound requests in progress.",
		}),
		openConns: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_egress_connections", Help: "Open connections to origins.",
		}),
		receivedBytes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_egress_received_bytes_total",
			Help: "Response body bytes that functions read from outbound requests.",
		}),
	}
	if reg != nil {
		reg.MustRegister(m.requests, m.inFlight, m.openConns, m.receivedBytes)
	}
	return m
}

// outcomeLabel returns the metric label for a request's error.
func outcomeLabel(err error) string {
	var denied *DeniedError
	var limit *LimitError
	switch {
	case err == nil:
		return "ok"
	case errors.As(err, &denied):
		return "denied"
	case errors.As(err, &limit):
		return "limited"
	case errors.Is(err, context.Canceled):
		return "canceled"
	}
	return "failed"
}
