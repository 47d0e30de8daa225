package edgeproxy

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics are the counters of one Proxy. docs/metrics.md explains them.
type Metrics struct {
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	hops     *prometheus.CounterVec
	served   *prometheus.CounterVec
	refusals *prometheus.CounterVec
	retries  prometheus.Counter
	hedges   prometheus.Counter

	unretried prometheus.Counter
	certs     *prometheus.CounterVec
	inFlight  prometheus.Gauge

	passed  *prometheus.CounterVec
	taken   *prometheus.CounterVec
	passing prometheus.Gauge

	webSockets   prometheus.Gauge
	encoded      *prometheus.CounterVec
	refusedConns prometheus.Counter
	flooded      prometheus.Counter
	droppedLines prometheus.Counter
	cached       *prometheus.CounterVec
	cachedBytes  prometheus.Gauge

	done [len(statusClasses)][len(startLabels)]prometheus.Counter // children of requests, cached to avoid label lookups
	time [len(wheres)]prometheus.Observer
}

var (
	statusClasses = [...]string{"1xx", "2xx", "3xx", "4xx", "5xx", "gone"} // gone: the client left before a response
	startLabels   = [...]string{"none", StartWarm, StartImage, StartCold}
	wheres        = [...]string{"nowhere", "here", "hop", "cache"}
)

// Where a request ran, as an index into wheres.
const (
	ranNowhere = iota
	ranHere
	ranHop
	ranCache // served from the cache without running the function
)

// NewMetrics makes the metrics and registers them. It panics if reg has them already.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "perigee_edgeproxy_" + name, Help: help}, labels)
	}
	m := &Metrics{
		requests: counter("requests_total", "Completed client requests. "+
			"Label status: 1xx (WebSocket), 2xx, 3xx, 4xx, 5xx, gone (the client disconnected). "+
			"Label start: none, warm, image, cold.", "status", "start"),
		hops: counter("hops_total", "Requests forwarded to other nodes. "+
			"Label outcome: ok, fault, lost, given-up, outrun (the slower copy of a hedged request), or a rejection "+
			"(overloaded, draining, not-here, not-allowed, deadline, unreachable, silent).", "outcome"),
		served: counter("served_hops_total", "Requests that other nodes forwarded to this node. "+
			"Label outcome: ok, fault, given-up, internal, cut-off, or the reason for a rejection.", "outcome"),
		refusals: counter("refusals_total", "Responses that the gateway generated because it rejected a request or the function failed. "+
			"Label cause: the reason, such as unknown, draining or allowed-down; nearer-gateway counts redirects.", "cause"),
		certs: counter("certificates_total", "Certificates requested by TLS handshakes. "+
			"Label outcome: issued, failed, unknown-host.", "outcome"),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "perigee_edgeproxy_request_seconds",
			Help: "Latency from receiving the request headers to the end of the response. " +
				"Label where: here, hop (ran on another node), cache, nowhere (did not run).",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30},
		}, []string{"where"}),
		unretried: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_edgeproxy_unretried_total",
			Help: "Requests that failed because the function's retry budget was exhausted.",
		}),
		retries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_edgeproxy_retries_total",
			Help: "Attempts to run a request after the first attempt.",
		}),
		hedges: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_edgeproxy_hedges_total",
			Help: "Hedged requests: second copies sent because the first was unusually slow.",
		}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_edgeproxy_inflight_requests",
			Help: "Client requests in progress, including open WebSockets.",
		}),
	}
	m.passed = counter("passed_connections_total", "TLS connections passed through to a node within the host's residency. "+
		"Label outcome: ok, no-gateway, broken, silent (no response).", "outcome")
	m.taken = counter("taken_connections_total", "TLS connections that other nodes passed through to this node. "+
		"Label outcome: ok, or the reason for a rejection.", "outcome")
	m.encoded = counter("encoded_responses_total", "Responses selected for compression. "+
		"Label coding: zstd, br, gzip, none (no memory was available for an encoder).", "coding")
	m.passing = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_passing_connections",
		Help: "Open TLS connections that this node is passing through.",
	})
	m.webSockets = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_open_websockets",
		Help: "Open WebSocket connections from clients.",
	})
	m.refusedConns = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_refused_connections_total",
		Help: "Client connections closed immediately because a connection limit was reached.",
	})
	m.flooded = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_flooded_connections_total",
		Help: "HTTP/2 connections closed because the client sent too many control frames or empty frames.",
	})
	m.droppedLines = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_access_log_dropped_total",
		Help: "Access log lines dropped because the disk was slow or full.",
	})
	m.cached = counter("cache_requests_total", "Requests to functions that have caching enabled. "+
		"Label result: hit, stale, checked (revalidated), collapsed, miss, bypass, refused.", "result")
	m.cachedBytes = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_cache_bytes",
		Help: "Approximate memory used by cached responses.",
	})
	for i, status := range statusClasses {
		for j, start := range startLabels {
			m.done[i][j] = m.requests.WithLabelValues(status, start)
		}
	}
	for i, where := range wheres {
		m.time[i] = m.seconds.WithLabelValues(where)
	}
	reg.MustRegister(m.requests, m.seconds, m.hops, m.served, m.refusals, m.retries, m.hedges, m.unretried, m.certs, m.inFlight, m.passed, m.taken, m.passing, m.webSockets, m.encoded, m.refusedConns, m.flooded, m.droppedLines, m.cached, m.cachedBytes)
	return m
}

// encode counts a response that a content coding was chosen for.
func (m *Metrics) encode(coding string) { m.encoded.WithLabelValues(coding).Inc() }

// request counts a request that ended.
func (m *Metrics) request(status int, start string, where int, took time.Duration) {
	class := len(statusClasses) - 1
	if status != statusGone && status >= 100 && status < 600 {
		class = status/100 - 1
	}
	label := 0
	for i, s := range startLabels {
		if s == start {
			label = i
		}
	}
	m.done[class][label].Inc()
	m.time[where].Observe(took.Seconds())
}
