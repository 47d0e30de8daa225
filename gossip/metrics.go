package gossip

import "github.com/prometheus/client_golang/prometheus"

// Metrics holds the package's Prometheus metrics. Several Gossip instances may share one Metrics.
type Metrics struct {
	Records     *prometheus.CounterVec // records stored, by origin: submit, peer
	Refused     *prometheus.CounterVec // records rejected, by rule
	State       prometheus.Gauge       // total size of stored records in bytes
	Held        prometheus.Gauge       // number of stored records
	Collected   prometheus.Counter     // records garbage-collected; see gc.go
	Freed       prometheus.Counter     // bytes garbage-collected
	Waiting     prometheus.Gauge       // records deferred for an unknown author or a future timestamp
	Damage      prometheus.Counter     // bytes of the log that could not be read
	Aside       prometheus.Counter     // records quarantined
	Append      prometheus.Histogram   // seconds to write a batch to disk
	AppendFails prometheus.Counter
	Step        prometheus.Histogram   // seconds to process one event
	Rows        *prometheus.CounterVec // status updates received, by result: new, refused
	Pushes      *prometheus.CounterVec // messages pushed to peers, by result: ok, failed, dropped
	Syncs       *prometheus.CounterVec // anti-entropy syncs, by result: equal, repaired, failed
	Peers       *prometheus.GaugeVec   // other nodes, by state
	ClockOff    prometheus.Gauge       // clock offset from the peers in seconds
}

// NewMetrics creates the metrics and registers them with reg, unless it is nil. It panics if they are already
// registered.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	const space, sub = "perigee", "gossip"
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{
			Namespace: space,
			Subsystem: sub,
			Name:      name,
			Help:      help,
		}, labels)
	}
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Namespace: space, Subsystem: sub, Name: name, Help: help})
	}
	histogram := func(name, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: space,
			Subsystem: sub,
			Name:      name,
			Help:      help,
			Buckets:   prometheus.ExponentialBuckets(0.0001, 4, 9),
		})
	}

	m := &Metrics{
		Records: counter("records_stored_total", "Cluster metadata records stored on this node. "+
			"Label origin: submit (submitted to this node), peer (replicated from another node).", "origin"),
		Refused: counter("records_refused_total", "Records that failed validation. "+
			"Label rule: shape, epoch, clock, author, signature, right (permission), scope, revoked, expired, used, manifest, "+
			"reference, storage.", "rule"),
		State:       gauge("state_bytes", "Total size of the records on this node."),
		Held:        gauge("records_held", "Number of records on this node."),
		Collected:   counter("records_collected_total", "Obsolete records removed by garbage collection.").WithLabelValues(),
		Freed:       counter("collected_bytes_total", "Total size of the records removed by garbage collection.").WithLabelValues(),
		Waiting:     gauge("records_waiting", "Records deferred because their author is not known yet or their timestamp is in the future."),
		Damage:      counter("log_damage_bytes_total", "Unreadable bytes in the metadata log. The node fetches the lost records from its peers.").WithLabelValues(),
		Aside:       counter("records_set_aside_total", "Records quarantined because this node failed while processing them. They are neither applied nor replicated.").WithLabelValues(),
		Append:      histogram("log_append_seconds", "Time to write a batch of records to disk."),
		AppendFails: counter("log_append_failures_total", "Batches of records that could not be written to disk.").WithLabelValues(),
		Step:        histogram("step_seconds", "Time to process one gossip event: a message, a submission or a timer."),
		Rows:        counter("rows_received_total", "Status updates received from other nodes. Label result: new, refused.", "result"),
		Pushes:      counter("pushes_total", "Gossip messages pushed to peers. Label result: ok, failed, dropped.", "result"),
		Syncs: counter("syncs_total", "Anti-entropy synchronizations with a peer. "+
			"Label result: equal, repaired, failed.", "result"),
		Peers: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Namespace: space,
			Subsystem: sub,
			Name:      "peers",
			Help:      "Other nodes, as this node sees them. Label state: alive, suspect, left, dead.",
		}, []string{"state"}),
		ClockOff: gauge("clock_offset_seconds", "Offset of this node's clock from the median of its peers' clocks."),
	}

	if reg != nil {
		reg.MustRegister(m.Records, m.Refused, m.State, m.Held, m.Collected, m.Freed, m.Waiting, m.Damage, m.Aside, m.Append, m.AppendFails,
			m.Step, m.Rows, m.Pushes, m.Syncs, m.Peers, m.ClockOff)
	}
	return m
}

// addCounts adds the increments from one Core step.
func (m *Metrics) addCounts(c Counts) {
	for rule, n := range c.Refused {
		m.Refused.WithLabelValues(string(rule)).Add(float64(n))
	}
	m.Collected.Add(float64(c.Outlived))
	m.Freed.Add(float64(c.OutlivedBytes))
	add := func(v *prometheus.CounterVec, label string, n int) {
		if n > 0 {
			v.WithLabelValues(label).Add(float64(n))
		}
	}
	add(m.Records, "peer", c.FromPeers)
	add(m.Records, "submit", c.FromPeople)
	add(m.Rows, "new", c.RowsNew)
	add(m.Rows, "refused", c.RowsRefused)
	add(m.Pushes, "ok", c.PushesOK)
	add(m.Pushes, "failed", c.PushesFailed)
	add(m.Pushes, "dropped", c.Dropped)
	add(m.Syncs, "equal", c.Equal)
	add(m.Syncs, "repaired", c.Repaired)
	add(m.Syncs, "failed", c.SyncFailed)
}
