package deploy

import "github.com/prometheus/client_golang/prometheus"

// Metrics count deploys.
type Metrics struct{ deploys *prometheus.CounterVec }

// NewMetrics creates and registers the metrics.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "perigee_node_deploys_total",
		Help: "Deploys submitted to this node. Label outcome: ok, failed.",
	}, []string{"outcome"})}
	reg.MustRegister(m.deploys)
	return m
}

func (m *Metrics) countDeploy(err error) {
	outcome := "ok"
	if err != nil {
		outcome = "failed"
	}
	m.deploys.WithLabelValues(outcome).Inc()
}
