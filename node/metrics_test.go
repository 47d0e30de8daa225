package node

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/edgeproxy"
	"github.com/perigee-edge/perigee/edgeproxy/dns"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/test/gendoc"
	"github.com/perigee-edge/perigee/node/backup/upload"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/node/deploy"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/monitor"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/node/object"
	"github.com/perigee-edge/perigee/node/worker"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/egress"
)

// metric is one line of docs/reference/metrics.md.
type metric struct{ name, kind, labels, help string }

// collected records the collectors that packages register.
type collected struct{ all []prometheus.Collector }

func (c *collected) Register(m prometheus.Collector) error  { c.all = append(c.all, m); return nil }
func (c *collected) MustRegister(m ...prometheus.Collector) { c.all = append(c.all, m...) }
func (c *collected) Unregister(prometheus.Collector) bool   { return false }

var descText = regexp.MustCompile(`^Desc\{fqName: "([^"]*)", help: "(.*?)"(?:, unit: "[^"]*")?, constLabels: \{.*\}, variableLabels: \{(.*)\}\}$`)

// described returns the metrics of a collector, without a kind, and their help texts.
func described(t *testing.T, c prometheus.Collector) (out []metric, help []string) {
	t.Helper()
	ch := make(chan *prometheus.Desc, 1000)
	c.Describe(ch)
	close(ch)
	for d := range ch {
		m := descText.FindStringSubmatch(d.String())
		if m == nil {
			t.Fatalf("can't read %s", d)
		}
		out, help = append(out, metric{name: m[1], labels: strings.ReplaceAll(m[3], ",", ", ")}), append(help, m[2])
	}
	return out, help
}

func kindOf(c prometheus.Collector, name string) string {
	switch c.(type) {
	case *prometheus.CounterVec, *usageMetrics:
		return "counter"
	case *prometheus.GaugeVec:
		return "gauge"
	case *prometheus.HistogramVec, prometheus.Histogram:
		return "histogram"
	case prometheus.Gauge: // a Gauge has all methods of a Counter
		return "gauge"
	case prometheus.Counter:
		return "counter"
	case prometheus.GaugeFunc:
		return "gauge"
	}
	// The collector has metrics of several kinds.
	switch {
	case strings.HasSuffix(name, "_total"):
		return "counter"
	case name == "perigee_function_request_seconds":
		return "histogram"
	}
	return "gauge"
}

// TestMetricsDocMatchesExportedMetrics generates the tables of docs/reference/metrics.md, and checks that a real node exports
// exactly those metrics.
func TestMetricsDocMatchesExportedMetrics(t *testing.T) {
	var reg collected
	runtime.NewMetrics(&reg)
	gossip.NewMetrics(&reg)
	peerlink.NewMetrics(peerlinkRegistry{&reg})
	edgeproxy.NewMetrics(&reg)
	dns.NewMetrics(&reg)
	egress.NewMetrics(&reg)
	newMetrics(&reg, time.Now, func() float64 { return 0 }, func() (float64, bool) { return 0, false })
	newCAExpiryMetrics(&reg, time.Now())
	join.NewMetrics(&reg)
	worker.NewMetrics(&reg)
	object.NewMetrics(&reg)
	deploy.NewMetrics(&reg)
	newUsageMetrics(&reg, testTable(t))
	reg.MustRegister(traffic.NewRecorder().Collector("fra"), newStateMetrics(nil), new(monitor.Feed).Collector(nil))
	reg.MustRegister(domains.NewCollector(nil))
	newBucketRequestMetrics(&reg)
	newSQLMetrics(&reg, nil)
	newBlobRequestMetrics(&reg)
	reg.MustRegister(upload.New(upload.Config{Backups: func() []gossip.Backup { return nil }}))
	var made []metric
	for _, c := range reg.all {
		list, help := described(t, c)
		for i, m := range list {
			m.kind, m.help = kindOf(c, m.name), help[i]
			made = append(made, m)
			checkName(t, m, help[i])
		}
	}
	gendoc.Check(t, "../docs/reference/metrics.md", metricTables(t, made))

	exported, _ := described(t, newSingle(t).metricsRegistry)
	names := map[string]bool{}
	for _, m := range exported {
		names[m.name] = true
	}
	for _, m := range made {
		if !names[m.name] {
			t.Errorf("a node does not export %s", m.name)
		}
		delete(names, m.name)
	}
	for name := range names {
		if !strings.HasPrefix(name, "go_") && !strings.HasPrefix(name, "process_") {
			t.Errorf("a node exports %s, and no package says so", name)
		}
	}
}

// metricTables formats the metrics as Markdown. A help text must explain each label after the words "Label NAME:".
func metricTables(t *testing.T, metrics []metric) string {
	slices.SortFunc(metrics, func(a, b metric) int { return cmp.Compare(a.name, b.name) })
	var doc strings.Builder
	for _, group := range []struct{ pkg, title string }{
		{"function", "Functions"}, {"bucket", "Buckets"}, {"sql", "SQL databases"}, {"blob", "Blob stores"}, {"object", "Durable Objects"},
		{"queue", "Queues"}, {"cron", "Schedules"}, {"budget", "Budgets"}, {"backup", "Continuous backup"},
		{"edgeproxy", "Gateway"}, {"runtime", "Function runtime"}, {"container", "Containers"}, {"usage", "Usage"}, {"egress", "Outbound requests"},
		{"node", "Node"}, {"gossip", "Membership and cluster metadata"}, {"peerlink", "Cluster network"},
	} {
		fmt.Fprintf(&doc, "\n## %s\n\n| Metric | Type | Description |\n|---|---|---|\n", group.title)
		for _, m := range metrics {
			if !strings.HasPrefix(m.name, "perigee_"+group.pkg+"_") {
				continue
			}
			for label := range strings.SplitSeq(m.labels, ", ") {
				if label != "" && !strings.Contains(m.help, " Label "+label+":") {
					t.Errorf("the help text of %s does not explain the label %s", m.name, label)
				}
				m.help = strings.Replace(m.help, " Label "+label+":", " Label `"+label+"`:", 1)
			}
			fmt.Fprintf(&doc, "| `%s` | %s | %s |\n", m.name, m.kind, m.help)
		}
	}
	return strings.ReplaceAll(doc.String(), " Label entry_region:", " Label `entry_region`:")
}

// checkName checks that a metric is named perigee_<package>_<noun>_<unit>.
func checkName(t *testing.T, m metric, help string) {
	t.Helper()
	if !regexp.MustCompile(`^perigee_(function|bucket|sql|blob|object|queue|cron|budget|backup|runtime|container|gossip|peerlink|edgeproxy|egress|usage|node)(_[a-z]+)+$`).MatchString(m.name) {
		t.Errorf("%s: want perigee_<package>_<noun>_<unit>", m.name)
	}
	if total := strings.HasSuffix(m.name, "_total"); total != (m.kind == "counter") {
		t.Errorf("%s is a %s: counters, and only they, end in _total", m.name, m.kind)
	}
	if m.kind == "histogram" && !strings.HasSuffix(m.name, "_seconds") && !strings.HasSuffix(m.name, "_bytes") {
		t.Errorf("%s is a histogram without a unit: want seconds or bytes", m.name)
	}
	for _, unit := range []string{"_ms", "_milliseconds", "_minutes", "_kb", "_kib", "_mb", "_count"} {
		if strings.HasSuffix(strings.TrimSuffix(m.name, "_total"), unit) {
			t.Errorf("%s: want base units", m.name)
		}
	}
	if len(help) < 10 || !strings.HasSuffix(help, ".") {
		t.Errorf("%s: help %q: want a sentence", m.name, help)
	}
}

func testTable(t *testing.T) *usage.Table {
	t.Helper()
	table, _, err := usage.Open(filepath.Join(t.TempDir(), "usage"), usage.Config{Rows: 10})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}
