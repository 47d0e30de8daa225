package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// certificateMetricsTimeout limits how long a scrape waits for the issuers' orders.
const certificateMetricsTimeout = 500 * time.Millisecond

// problemMetrics exports the environments, splits and problems of functions. The problems come from the code that
// `perigee status` uses, so alerts on them agree with it. Every node exports its own view, so queries take the maximum.
type problemMetrics struct {
	node                                      *Node
	info, problem, splitRequests, splitErrors *prometheus.Desc
}

func newProblemMetrics(n *Node) *problemMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("perigee_function_"+name, help+" Label function: its name.", append([]string{"function"}, labels...), nil)
	}
	return &problemMetrics{
		node: n,
		info: desc("info", "Always 1, for joins with the other metrics of a function. Label environment: production, preview or the environment's name. "+
			"Label of: the production function.", "environment", "of"),
		problem: desc("problem", "1 while a function has a problem, otherwise absent. Label kind: function_unavailable, secret_missing, certificate_missing, "+
			"rollout_failed, split_rolled_back, split_paused, replica_ejected and others. Label severity: critical, warning or info, as in the status.", "kind", "severity"),
		splitRequests: desc("candidate_requests", "Requests of the last five minutes to the candidate of a running traffic split, on all gateways."),
		splitErrors:   desc("candidate_errors", "Failed requests of the last five minutes to the candidate of a running traffic split, on all gateways."),
	}
}

// Describe implements prometheus.Collector.
func (m *problemMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.info, m.problem, m.splitRequests, m.splitErrors} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m *problemMetrics) Collect(to chan<- prometheus.Metric) {
	n := m.node
	if n.handedOver.Load() {
		return
	}
	gauge := func(d *prometheus.Desc, value uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), certificateMetricsTimeout)
	defer cancel()
	v := n.View()
	problems := slices.Concat(n.outageWarnings(v), n.functionProblems(v), n.ejectionProblems(), n.missingCertificateProblems(ctx))
	exported := map[[3]string]bool{}
	for _, p := range problems {
		for _, name := range p.Functions {
			own := weighByEnvironment(v.Desired, []admin.Problem{{Severity: p.Severity, Functions: []string{name}}})[0]
			if labels := [3]string{name, string(p.Kind), string(own.Severity)}; !exported[labels] {
				exported[labels] = true
				gauge(m.problem, 1, labels[:]...)
			}
		}
	}
	for name, fn := range v.Desired.Functions {
		gauge(m.info, 1, name, environmentName(fn), cmp.Or(fn.Live.Manifest.Environment.Of, name))
		if split := n.rollouts.SplitOf(v, fn); split != nil && split.State == placement.SplitRunning {
			gauge(m.splitRequests, split.Recent.Candidate.Requests, name)
			gauge(m.splitErrors, split.Recent.Candidate.Errors, name)
		}
	}
}
