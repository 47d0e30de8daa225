package process

import "github.com/prometheus/client_golang/prometheus"

// Metrics holds the metrics of an Executor.
type Metrics struct {
	instances     prometheus.Gauge
	reservedBytes prometheus.Gauge
	budgetBytes   prometheus.Gauge
	buffersFull   prometheus.Counter
	cpuSeconds    prometheus.Counter
	startSeconds  prometheus.Histogram
	stops         *prometheus.CounterVec
}

// stopReason says why an instance was retired.
type stopReason string

const (
	stopIdle        stopReason = "idle"
	stopUnloaded    stopReason = "unloaded"
	stopEvicted     stopReason = "evicted"
	stopBudget      stopReason = "budget"
	stopTimeout     stopReason = "timeout"
	stopHung        stopReason = "hung"
	stopGrown       stopReason = "grown"
	stopCrashed     stopReason = "crashed"
	stopStartFailed stopReason = "start-failed"
)

// NewMetrics creates and registers the metrics.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	m := &Metrics{
		instances: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_container_instances",
			Help: "Container instances that are starting or running, including commands.",
		}),
		reservedBytes: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_container_memory_reserved_bytes",
			Help: "Sum of the memory limits of the container instances, and of the sizes of the V8 processes plus 16 MiB each.",
		}),
		budgetBytes: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_container_memory_budget_bytes",
			Help: "Memory available to container instances, or 0 if this node runs no containers.",
		}),
		buffersFull: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_container_buffers_full_total",
			Help: "Bodies that found no more room in the buffers for slow clients, and went on at the speed of their client.",
		}),
		cpuSeconds: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_container_cpu_seconds_total",
			Help: "CPU time used by container instances.",
		}),
		startSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "perigee_container_start_seconds",
			Help:    "Time from the start of a container instance until it is ready.",
			Buckets: prometheus.ExponentialBuckets(0.05, 2, 12),
		}),
		stops: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "perigee_container_stops_total",
			Help: "Container instances that have ended. Label reason: idle, unloaded (replaced, removed or finished), " +
				"evicted (another needed the memory), budget, timeout (of a Lambda handler), hung, grown (a V8 process near its memory limit), crashed, start-failed.",
		}, []string{"reason"}),
	}
	reg.MustRegister(m.instances, m.reservedBytes, m.budgetBytes, m.buffersFull, m.cpuSeconds, m.startSeconds, m.stops)
	return m
}
