package node

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee/node/billing/usage"
)

const (
	usageSyncInterval        = 10 * time.Second // the most usage data that a power failure can lose
	usageAggregationInterval = time.Hour        // interval between aggregations of old records; each writes 5 MB
)

// openUsage opens this node's usage counters.
func (n *Node) openUsage() (err error) {
	var found usage.Opened
	if n.usage, found, err = usage.Open(n.cfg.Dir.Path("usage"), usage.Config{Shared: n.cfg.Predecessor != nil, KeepStale: true}); err != nil {
		return err
	}
	if found.Quarantined != "" {
		n.log.Warn("corrupt usage file quarantined; counters restart from zero", "file", found.Quarantined, "err", found.Why)
	}
	if found.Damaged > 0 {
		n.log.Warn("usage rows are damaged and were dropped", "rows", found.Damaged)
	}
	if found.Unsaved != nil {
		n.log.Error("cannot create the usage file: counters stay in memory until it can be created, and are lost if "+
			"the node stops first", "err", found.Unsaved)
	}
	n.logUsageAggregation(found.Folded, found.Unfolded)
	return nil
}

func (n *Node) logUsageAggregation(rows int, err error) {
	if err != nil {
		n.log.Warn("failed to aggregate the usage of old revisions", "err", err)
	}
	if rows > 0 {
		n.log.Info("aggregated the usage of old revisions", "rows", rows)
	}
}

// persistUsage periodically syncs the usage counters to disk and aggregates old records, until ctx is canceled.
func (n *Node) persistUsage(ctx context.Context) error {
	tick := time.NewTicker(usageSyncInterval)
	defer tick.Stop()
	alone, folded := false, time.Time{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-tick.C:
			if !alone && !n.upgrade.overlapsPredecessor() {
				alone = true
				n.usage.Alone()
			}
			if alone && now.Sub(folded) >= usageAggregationInterval && n.gossip.ClusterTime().Trusted() {
				folded = now
				functions := n.View().Desired.Functions
				n.logUsageAggregation(n.hourlyUsage.Kept.Reclaim(now, func(name string) bool { return functions[name] != nil }))
			}
			if err := n.usage.Sync(); err != nil {
				n.log.Warn("failed to save usage", "err", err)
			}
		}
	}
}

// usageMetrics exports the totals of all functions together.
type usageMetrics struct {
	table      *usage.Table
	descs      []*prometheus.Desc
	valueFuncs []func(c *usage.Counts) float64
}

func newUsageMetrics(reg prometheus.Registerer, table *usage.Table) {
	m := &usageMetrics{table: table}
	add := func(name, help string, of func(c *usage.Counts) float64) {
		m.descs = append(m.descs, prometheus.NewDesc("perigee_usage_"+name, help, nil, nil))
		m.valueFuncs = append(m.valueFuncs, of)
	}
	add("requests_total", "Requests that functions ran on this node, excluding rejected requests.", func(c *usage.Counts) float64 { return float64(c.Requests) })
	add("errors_total", "Requests that failed because of the function.", func(c *usage.Counts) float64 { return float64(c.Errors) })
	add("fuel_total", "Fuel used by functions. One unit is about one WebAssembly instruction.", func(c *usage.Counts) float64 { return float64(c.Fuel) })
	add("guest_seconds_total", "Time spent executing function code.", func(c *usage.Counts) float64 { return float64(c.Guest) / 1e9 })
	add("memory_byte_seconds_total", "Function memory multiplied by the time for which requests held it.", func(c *usage.Counts) float64 { return float64(c.PageMicros) * 65536 / 1e6 })
	add("received_bytes_total", "Request body bytes read by functions.", func(c *usage.Counts) float64 { return float64(c.BytesIn) })
	add("sent_bytes_total", "Response body bytes written by functions.", func(c *usage.Counts) float64 { return float64(c.BytesOut) })
	reg.MustRegister(m, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_usage_rows",
		Help: "Records in use in the usage file.",
	}, func() float64 { return float64(len(table.Rows())) }))
}

// Describe implements prometheus.Collector.
func (m *usageMetrics) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(m, to) }

// Collect implements prometheus.Collector.
func (m *usageMetrics) Collect(to chan<- prometheus.Metric) {
	var sum usage.Counts
	rows := m.table.Rows()
	for i := range rows {
		sum.Plus(&rows[i].Counts)
	}
	for i, d := range m.descs {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, m.valueFuncs[i](&sum))
	}
}
