package node

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/trigger/cron"
	"github.com/perigee-edge/perigee/storage/kv"
)

// stateMetricsTimeout limits how long a scrape waits for the storage. Values that take longer are omitted.
const stateMetricsTimeout = 3 * time.Second

// stateMetrics exports buckets, databases, blob stores, objects, queues, schedules and budgets. Only the node that is
// responsible for one of them exports it, so a sum over the cluster counts it once.
type stateMetrics struct {
	node  *Node
	descs []*prometheus.Desc

	walBytes *prometheus.Desc // exported by every replica

	bucketKeys, bucketBytes, bucketLimit     *prometheus.Desc
	sqlBytes, sqlLimit, sqlHistory           *prometheus.Desc
	blobObjects, blobBytes, blobLimit        *prometheus.Desc
	objectsStored, objectBytes               *prometheus.Desc
	queueWaiting, queueDead, queueDeliveries *prometheus.Desc
	cronRuns, cronLastRun, cronLastFailed    *prometheus.Desc
	budgetSpent, budgetAmount                *prometheus.Desc
}

func newStateMetrics(n *Node) *stateMetrics {
	m := &stateMetrics{node: n}
	labelHelp := map[string]string{
		"function": "its name", "bucket": "its name", "database": "its name", "store": "its name", "queue": "its name", "schedule": "the cron expression and the path",
		"namespace": "the name under which a class's objects are stored", "budget": "function NAME or account NAME", "then": "stop, throttle or warn",
	}
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		for _, label := range labels {
			if text := labelHelp[label]; text != "" {
				help += " Label " + label + ": " + text + "."
			}
		}
		d := prometheus.NewDesc("perigee_"+name, help, labels, nil)
		m.descs = append(m.descs, d)
		return d
	}
	m.walBytes = desc("function_wal_bytes", "Size of the write-ahead logs of a function's replicas on this node; absent while they are empty.", "function")
	m.bucketKeys = desc("bucket_keys", "Keys in a bucket whose primary is this node.", "function", "bucket")
	m.bucketBytes = desc("bucket_bytes", "Size of a bucket whose primary is this node.", "function", "bucket")
	m.bucketLimit = desc("bucket_limit_bytes", "Size at which the bucket rejects writes.", "function", "bucket")
	m.sqlBytes = desc("sql_database_bytes", "Size of a SQL database whose primary is this node, including its free pages.", "function", "database")
	m.sqlLimit = desc("sql_database_limit_bytes", "Size beyond which the database cannot grow.", "function", "database")
	m.sqlHistory = desc("sql_history_bytes", "Size of the earlier versions to which the database can be restored.", "function", "database")
	m.blobObjects = desc("blob_store_objects", "Objects in an embedded blob store whose primary is this node.", "function", "store")
	m.blobBytes = desc("blob_store_bytes", "Size of those objects.", "function", "store")
	m.blobLimit = desc("blob_store_limit_bytes", "Size at which the store rejects uploads.", "function", "store")
	m.objectsStored = desc("object_namespace_objects", "Durable Objects with stored data or an alarm in the cells that this node leads.", "function", "namespace")
	m.objectBytes = desc("object_namespace_bytes", "Size of the stored Durable Objects in the cells that this node leads.", "function", "namespace")
	m.queueWaiting = desc("queue_waiting_messages", "Messages that have not been delivered yet, including delayed ones.", "function", "queue")
	m.queueDead = desc("queue_dead_messages", "Dead-lettered messages.", "function", "queue")
	m.queueDeliveries = desc("queue_deliveries_total", "Attempts to deliver a message. Label outcome: ok, retry, dead.", "function", "queue", "outcome")
	m.cronRuns = desc("cron_runs_total", "Attempts of scheduled runs. Label outcome: ok (status 2xx), failed.", "function", "schedule", "outcome")
	m.cronLastRun = desc("cron_last_run_timestamp_seconds", "Unix time at which the last finished attempt began; absent before the first.", "function", "schedule")
	m.cronLastFailed = desc("cron_last_run_failed", "1 if the last finished attempt failed, otherwise 0.", "function", "schedule")
	m.budgetSpent = desc("budget_spent", "Spending of all nodes in this month, in the unit of the budget's prices.", "budget", "then")
	m.budgetAmount = desc("budget_amount", "Amount that may be spent in a month.", "budget", "then")
	return m
}

// Describe implements prometheus.Collector.
func (m *stateMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range m.descs {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (m *stateMetrics) Collect(to chan<- prometheus.Metric) {
	n := m.node
	if n.handedOver.Load() { // the storage belongs to the new process
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), stateMetricsTimeout)
	defer cancel()
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	counter := func(d *prometheus.Desc, value uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
	}

	for _, b := range n.budgets.Coordinated(ctx) {
		then := cmp.Or(b.Terms.Then, perigee.BudgetStop)
		gauge(m.budgetSpent, b.Spent, b.Budget, then)
		gauge(m.budgetAmount, b.Terms.Amount.Float(), b.Budget, then)
	}

	for function, size := range n.groups.WALBytes() {
		if size > 0 {
			gauge(m.walBytes, float64(size), function)
		}
	}

	// This lists the stores of all functions on this node. Kind is "" for a key-value bucket.
	buckets, err := n.state.KeptOfAllKinds("")
	if err != nil {
		n.log.Debug("failed to list buckets for the metrics", "err", err)
	}
	exported := map[[3]string]bool{} // a bucket is listed twice while it is converted from an earlier format
	for _, b := range sumCells(buckets) {
		id := [3]string{b.Function, b.Bucket, b.Kind}
		isInternal := b.Kind == "" && strings.HasPrefix(b.Bucket, "_")
		if isInternal || b.Location != "" || exported[id] { // a store with a Location is in S3
			continue
		}
		exported[id] = true

		size, limit := m.bucketBytes, m.bucketLimit
		switch b.Kind {
		case perigee.KindSQL:
			size, limit = m.sqlBytes, m.sqlLimit
			gauge(m.sqlHistory, float64(b.HistoryBytes), id[:2]...)
		case perigee.KindBlob:
			size, limit = m.blobBytes, m.blobLimit
			gauge(m.blobObjects, float64(b.Keys), id[:2]...)
		case perigee.KindObjects:
			size, b.Limits.Size = m.objectBytes, 0 // a limit applies to each object
			gauge(m.objectsStored, float64(b.Keys), id[:2]...)
		default:
			gauge(m.bucketKeys, float64(b.Keys), id[:2]...)
		}
		gauge(size, float64(b.Bytes), id[:2]...)
		if b.Limits.Size > 0 {
			gauge(limit, float64(b.Limits.Size), id[:2]...)
		}
	}

	for _, q := range n.queue.Stats(ctx) {
		if q.Counted {
			gauge(m.queueWaiting, float64(q.Waiting), q.Function, q.Queue)
			gauge(m.queueDead, float64(q.Dead), q.Function, q.Queue)
		}
		counter(m.queueDeliveries, q.Delivered, q.Function, q.Queue, "ok")
		counter(m.queueDeliveries, q.Retried, q.Function, q.Queue, "retry")
		counter(m.queueDeliveries, q.DeadLettered, q.Function, q.Queue, "dead")
	}

	for labels, s := range schedulesByLabels(n.cron.Stats()) {
		counter(m.cronRuns, s.Succeeded, labels[0], labels[1], "ok")
		counter(m.cronRuns, s.Failed, labels[0], labels[1], "failed")
		failed := 0.0
		if s.LastFailed {
			failed = 1
		}
		gauge(m.cronLastFailed, failed, labels[:]...)
		if !s.LastRun.IsZero() {
			gauge(m.cronLastRun, float64(s.LastRun.Unix()), labels[:]...)
		}
	}
}

// schedulesByLabels merges the schedules that have the same labels, such as those that differ only in their time zone.
func schedulesByLabels(list []cron.Stats) map[[2]string]cron.Stats {
	merged := map[[2]string]cron.Stats{}
	for _, s := range list {
		labels := [2]string{s.Function, s.Cron + " " + s.Path}
		other := merged[labels]
		s.Succeeded, s.Failed = s.Succeeded+other.Succeeded, s.Failed+other.Failed
		s.LastRun, s.LastFailed = clustertime.Later(s.LastRun, other.LastRun), s.LastFailed || other.LastFailed
		merged[labels] = s
	}
	return merged
}

// newBucketRequestMetrics registers the metrics of guests' bucket requests, and returns the function that records one.
func newBucketRequestMetrics(reg prometheus.Registerer) func(write bool, status int, elapsed time.Duration) {
	return newStorageRequestMetrics(reg, prometheus.CounterOpts{
		Name: "perigee_bucket_requests_total",
		Help: "Bucket requests of the functions on this node. Label operation: read, write (including batches). " +
			"Label outcome: ok (including a missing key or a failed condition), invalid, full, failed.",
	}, prometheus.HistogramOpts{
		Name:    "perigee_bucket_request_seconds",
		Help:    "Latency of bucket requests, including the network and replication. Label operation: read, write.",
		Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10},
	})
}

func newStorageRequestMetrics(reg prometheus.Registerer, count prometheus.CounterOpts, duration prometheus.HistogramOpts) func(write bool, status int, elapsed time.Duration) {
	requests := prometheus.NewCounterVec(count, []string{"operation", "outcome"})
	latency := prometheus.NewHistogramVec(duration, []string{"operation"})
	reg.MustRegister(requests, latency)
	type operation struct {
		ok, invalid, full, failed prometheus.Counter
		latency                   prometheus.Observer
	}
	named := func(name string) *operation {
		outcome := func(o string) prometheus.Counter { return requests.WithLabelValues(name, o) }
		return &operation{outcome("ok"), outcome("invalid"), outcome("full"), outcome("failed"), latency.WithLabelValues(name)}
	}
	reads, writes := named("read"), named("write")
	return func(write bool, status int, elapsed time.Duration) {
		op := reads
		if write {
			op = writes
		}
		op.latency.Observe(elapsed.Seconds())
		switch {
		case status == http.StatusInsufficientStorage:
			op.full.Inc()
		case status >= 500:
			op.failed.Inc()
		case status >= 400 && status != http.StatusNotFound && status != http.StatusPreconditionFailed:
			op.invalid.Inc()
		default:
			op.ok.Inc()
		}
	}
}

// sumCells returns the stores that this node leads, with one entry for a namespace that is in several of its cells.
func sumCells(kept []perigee.KeptStore) (stores []perigee.KeptStore) {
	positions := map[[2]string]int{}
	for _, k := range kept {
		id := [2]string{k.Function, k.ID}
		switch i, seen := positions[id]; {
		case k.Role != kv.KeptPrimary:
		case seen && k.Kind == perigee.KindObjects:
			stores[i].Keys += k.Keys
			stores[i].Bytes += k.Bytes
		default:
			positions[id] = len(stores)
			stores = append(stores, k)
		}
	}
	return stores
}
