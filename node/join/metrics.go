package join

import (
	"errors"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics counts the requests to a Server.
type Metrics struct{ joins *prometheus.CounterVec }

// NewMetrics creates and registers the metrics.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "perigee_node_joins_total",
		Help: "Join protocol requests from machines and users. " +
			"Label request: name, join, login, renew. " +
			"Label outcome: ok, refused, failed.",
	}, []string{"request", "outcome"})}
	reg.MustRegister(m.joins)
	return m
}

// countRequest counts one request by type and outcome.
func (m *Metrics) countRequest(request string, err error) {
	result := "ok"
	var no *requestError
	switch {
	case errors.As(err, &no) && no.status != http.StatusInternalServerError:
		result = "refused"
	case err != nil:
		result = "failed"
	}
	m.joins.WithLabelValues(request, result).Inc()
}
