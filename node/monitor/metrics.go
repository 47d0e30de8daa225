package monitor

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/diagnosis"
	"github.com/perigee-edge/perigee/placement"
)

// problemMetrics exports the problems of `perigee status`, the environments and splits of functions, and the regions that
// are down. Every node exports its own view, so queries take the maximum.
type problemMetrics struct {
	feed   *Feed
	paused func() bool

	info, problem, nodeProblem, splitRequests, splitErrors, regionDown *prometheus.Desc
}

// Collector returns the metrics of problems. It exports nothing while paused returns true.
func (f *Feed) Collector(paused func() bool) prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("perigee_function_"+name, help+" Label function: its name.", append([]string{"function"}, labels...), nil)
	}
	return &problemMetrics{
		feed:   f,
		paused: paused,
		info: desc("info", "Always 1, for joins with the other metrics of a function. Label environment: production, preview or the environment's name. "+
			"Label of: the production function.", "environment", "of"),
		problem: desc("problem", "1 while a function has a problem, otherwise absent. Label kind: the kind of problem in the status. "+
			"Label severity: critical, warning or info, as in the status.", "kind", "severity"),
		nodeProblem: prometheus.NewDesc("perigee_node_problem",
			"1 while a node, a region or the whole cluster has a problem, otherwise absent. Label subject: such as node fra-1, region fra or cluster. "+
				"Label kind: the kind of problem in the status. Label severity: critical, warning or info.", []string{"subject", "kind", "severity"}, nil),
		splitRequests: desc("candidate_requests", "Requests of the last five minutes to the candidate of a running traffic split, on all gateways."),
		splitErrors:   desc("candidate_errors", "Failed requests of the last five minutes to the candidate of a running traffic split, on all gateways."),
		regionDown: prometheus.NewDesc("perigee_node_region_down",
			"1 if this node can reach no node of a region, otherwise 0. Label region: a region that has members.", []string{"region"}, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *problemMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.info, m.problem, m.nodeProblem, m.splitRequests, m.splitErrors, m.regionDown} {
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

	mon := m.feed.monitor
	v := mon.Gossip.View()
	if s, ok := m.feed.latest(context.Background()); ok {
		for series := range m.seriesOf(v.Desired, s.problems) {
			gauge(series.desc, 1, series.subject, string(series.kind), string(series.severity))
		}
	}

	members, down := mon.Gossip.Members(), map[perigee.Region]uint64{}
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
		if split := mon.Rollouts.SplitOf(v, fn); split != nil && split.State == placement.SplitRunning {
			gauge(m.splitRequests, split.Recent.Candidate.Requests, name)
			gauge(m.splitErrors, split.Recent.Candidate.Errors, name)
		}
	}
}

type problemSeries struct {
	desc     *prometheus.Desc
	subject  string
	kind     admin.ProblemKind
	severity admin.Severity
}

// seriesOf returns at least one series for every problem. Several problems may share one.
func (m *problemMetrics) seriesOf(d *perigee.Desired, problems []admin.Problem) map[problemSeries]bool {
	all := map[problemSeries]bool{}
	for _, p := range problems {
		if !diagnosis.IsAboutFunctions(&p) {
			all[problemSeries{m.nodeProblem, p.Subject.String(), p.Kind, p.Severity}] = true
		}

		// An old release lies with a node, but existing queries expect it among the problems of functions.
		if diagnosis.IsAboutFunctions(&p) || p.Kind == admin.ProblemManifestUnsupported {
			for _, name := range p.Functions {
				all[problemSeries{m.problem, name, p.Kind, diagnosis.SeverityFor(d, p, name)}] = true
			}
		}
	}
	return all
}
