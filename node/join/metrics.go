package join

import (
	"errors"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics counts what a Server is asked.
type Metrics struct{ joins *prometheus.CounterVec }

// NewMetrics makes the metrics and registers them.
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

// joined counts an answer of the join server.
func (m *Metrics) joined(request string, err error) {
	result := "ok"
	var no *refused
	switch {
	case errors.As(err, &no) && no.status != http.StatusInternalServerError:
		result = "refused"
	case err != nil:
		result = "failed"
	}
	m.joins.WithLabelValues(request, result).Inc()
}
