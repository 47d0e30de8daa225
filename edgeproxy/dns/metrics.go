package dns

import "github.com/prometheus/client_golang/prometheus"

// Metrics holds the counters of a Server.
type Metrics struct {
	Answers *prometheus.CounterVec // DNS queries received, labeled by result
}

// NewMetrics creates the metrics and registers them unless reg is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{Answers: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_dns_answers_total",
		Help: "DNS queries received. " +
			"Label result: answered, empty, unknown (no such name), failed (no gateway available), refused, truncated, " +
			"dropped (rate limited).",
	}, []string{"result"})}
	if reg != nil {
		reg.MustRegister(m.Answers)
	}
	return m
}
