package peerlink

import (
	"slices"
	"strings"
	"sync"
	"testing"
)

// testRegistry is a Registry that keeps its metrics in memory.
type testRegistry struct {
	mu     sync.Mutex
	series []*series
}

// series is a metric with one value for each label. As a Histogram, it has the sum.
type series struct {
	name, help  string
	labelValues []string

	mu    sync.Mutex
	total float64
}

func (r *testRegistry) Counter(name, help string, _ ...string) func(...string) Counter {
	return func(values ...string) Counter { return r.find(name, help, values) }
}

func (r *testRegistry) Gauge(name, help string, _ ...string) func(...string) Gauge {
	return func(values ...string) Gauge { return r.find(name, help, values) }
}

func (r *testRegistry) Histogram(name, help string, _ []float64) Histogram {
	return r.find(name, help, nil)
}

// find returns a series, which it creates if necessary.
func (r *testRegistry) find(name, help string, labelValues []string) *series {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.series {
		if s.name == name && slices.Equal(s.labelValues, labelValues) {
			return s
		}
	}
	s := &series{name: name, help: help, labelValues: labelValues}
	r.series = append(r.series, s)
	return s
}

func (r *testRegistry) all() []*series {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.series)
}

// sum adds up the metrics with a name, restricted to a label value unless that is empty.
func (r *testRegistry) sum(name, label string) (sum float64) {
	for _, s := range r.all() {
		if s.name == "perigee_peerlink_"+name && (label == "" || slices.Contains(s.labelValues, label)) {
			sum += s.value()
		}
	}
	return sum
}

func (s *series) Inc()              { s.Add(1) }
func (s *series) Dec()              { s.Add(-1) }
func (s *series) Observe(v float64) { s.Add(v) }

func (s *series) Add(v float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total += v
}

func (s *series) value() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total
}

func TestMetricsCountHopsDialsAndConnections(t *testing.T) {
	reg := new(testRegistry)
	met := NewMetrics(reg)
	m := newMesh(t)
	a, stop := m.node("a", func(c *Config) { c.Metrics = met })
	m.node("b", hops(accepting))
	hopOK(t, a, "b", request(t, "GET", "http://f/", ""))
	_, _ = a.RoundTripHop("nobody", request(t, "GET", "http://f/", ""))
	for _, tt := range [][2]string{{"hops_total", "accepted"}, {"hops_total", "unreachable"}, {"dials_total", "ok"}, {"connections", "peer"}} {
		if v := reg.sum(tt[0], tt[1]); v != 1 {
			t.Errorf("%s is %v, want 1", tt, v)
		}
	}
	stop()
	if v := reg.sum("connections", ""); v != 0 {
		t.Errorf("%v connections after the end", v)
	}
	families := map[string]bool{}
	for _, s := range reg.all() {
		families[s.name] = true
		if !strings.HasPrefix(s.name, "perigee_peerlink_") || s.help == "" {
			t.Errorf("metric %q", s.name)
		}
	}
	if len(families) != 19 {
		t.Errorf("%d metrics are registered", len(families))
	}
}
