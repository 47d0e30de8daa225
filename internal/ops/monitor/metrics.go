package monitor

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/diagnosis"
	"github.com/perigee-edge/perigee/placement"
)

// certificateMetricsTimeout limits how long a scrape waits for the issuers' orders.
const certificateMetricsTimeout = 500 * time.Millisecond

// problemMetrics exports the environments, splits and problems of functions, and the regions that are down. The problems
// come from the code that `perigee status` uses, so alerts on them agree with it. Every node exports its own view, so
// queries take the maximum.
type problemMetrics struct {
	monitor *Monitor
	paused  func() bool

	info, problem, splitRequests, splitErrors, regionDown *prometheus.Desc
}

// Collector returns the metrics of problems. It exports nothing while paused returns true.
func (mon *Monitor) Collector(paused func() bool) prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("perigee_function_"+name, help+" Label function: its name.", append([]string{"function"}, labels...), nil)
	}
	return &problemMetrics{
		monitor: mon,
		paused:  paused,
		info: desc("info", "Always 1, for joins with the other metrics of a function. Label environment: production, preview or the environment's name. "+
			"Label of: the production function.", "environment", "of"),
		problem: desc("problem", "1 while a function has a problem, otherwise absent. Label kind: function_unavailable, secret_missing, certificate_missing, "+
			"rollout_failed, split_rolled_back, split_paused, replica_ejected and others. Label severity: critical, warning or info, as in the status.", "kind", "severity"),
		splitRequests: desc("candidate_requests", "Requests of the last five minutes to the candidate of a running traffic split, on all gateways."),
		splitErrors:   desc("candidate_errors", "Failed requests of the last five minutes to the candidate of a running traffic split, on all gateways."),
		regionDown: prometheus.NewDesc("perigee_node_region_down",
			"1 if this node can reach no node of a region, otherwise 0. Label region: a region that has members.", []string{"region"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *problemMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.info, m.problem, m.splitRequests, m.splitErrors, m.regionDown} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m *problemMetrics) Collect(to chan<- prometheus.Metric) {
	if m.paused() {
		return
	}
	gauge := func(d *prometheus.Desc, value uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	ctx, cancel := context.WithTimeout(context.Background(), certificateMetricsTimeout)
	defer cancel()
	s := m.monitor.snapshot()
	v := s.View
	s.Functions = m.monitor.functions(v)
	problems := slices.Concat(s.FunctionProblems(), m.monitor.missingCertificateProblems(ctx))
	exported := map[[3]string]bool{}
	for _, p := range problems {
		for _, name := range p.Functions {
			severity := diagnosis.SeverityFor(v.Desired, p, name)
			if labels := [3]string{name, string(p.Kind), string(severity)}; !exported[labels] {
				exported[labels] = true
				gauge(m.problem, 1, labels[:]...)
			}
		}
	}
	members, down := s.Members, map[perigee.Region]uint64{}
	for _, member := range members {
		down[member.Region] = 0
	}
	for _, p := range diagnosis.RegionProblems(v, members) {
		down[p.Subject.Region] = 1
	}
	for region, value := range down {
		gauge(m.regionDown, value, string(region))
	}
	for name, fn := range v.Desired.Functions {
		gauge(m.info, 1, name, diagnosis.EnvironmentName(fn), cmp.Or(fn.Live.Manifest.Environment.Of, name))
		if split := s.Releases[name].Split; split != nil && split.State == placement.SplitRunning {
			gauge(m.splitRequests, split.Recent.Candidate.Requests, name)
			gauge(m.splitErrors, split.Recent.Candidate.Errors, name)
		}
	}
}
