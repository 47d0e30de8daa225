package edgeproxy

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics are the counters of one Proxy. docs/reference/metrics.md explains them.
type Metrics struct {
	requests                 *prometheus.CounterVec
	requestDuration          *prometheus.HistogramVec
	requestsForwardedToPeers *prometheus.CounterVec
	requestsServedForPeers   *prometheus.CounterVec
	gatewayErrorResponses    *prometheus.CounterVec
	retries                  prometheus.Counter

	ejections    prometheus.Counter
	countEjected atomic.Pointer[func() int] // set by New

	retryBudgetExhausted prometheus.Counter
	certRequests         *prometheus.CounterVec
	inFlight             prometheus.Gauge

	passthroughOut   *prometheus.CounterVec
	passthroughIn    *prometheus.CounterVec
	openPassthroughs prometheus.Gauge

	openWebSockets           prometheus.Gauge
	compressedResponses      *prometheus.CounterVec
	refusedConns             prometheus.Counter
	connsClosedForFrameFlood prometheus.Counter
	droppedLogLines          prometheus.Counter
	cacheResults             *prometheus.CounterVec
	cachedBytes              prometheus.Gauge

	requestsByLabel    [len(statusClasses)][len(startKindLabels)]prometheus.Counter // children of requests, cached to avoid label lookups
	durationByLocation [len(runLocationLabels)]prometheus.Observer
}

var (
	statusClasses     = [...]string{"1xx", "2xx", "3xx", "4xx", "5xx", "gone"} // gone: the client left before a response
	startKindLabels   = [...]string{"none", StartWarm, StartImage, StartCold}
	runLocationLabels = [...]string{"nowhere", "here", "hop", "cache"}
)

// Where a request ran, as an index into runLocationLabels.
const (
	ranNowhere = iota
	ranLocally
	ranOnPeer
	servedFromCache // served from the cache without running the function
)

// NewMetrics creates and registers the metrics. It panics if they are already registered with reg.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "perigee_edgeproxy_" + name, Help: help}, labels)
	}

	m := &Metrics{
		requests: counter("requests_total", "Completed client requests. "+
			"Label status: 1xx (WebSocket), 2xx, 3xx, 4xx, 5xx, gone (the client disconnected). "+
			"Label start: none, warm, image, cold.", "status", "start"),
		requestsForwardedToPeers: counter("hops_total", "Requests forwarded to other nodes. "+
			"Label outcome: ok, fault, lost, given-up, or a rejection "+
			"(overloaded, draining, not-here, not-allowed, deadline, unreachable, silent).", "outcome"),
		requestsServedForPeers: counter("served_hops_total", "Requests that other nodes forwarded to this node. "+
			"Label outcome: ok, fault, given-up, internal, cut-off, or the reason for a rejection.", "outcome"),
		gatewayErrorResponses: counter("refusals_total", "Responses that the gateway generated because it rejected a request or the function failed. "+
			"Label cause: the reason, such as unknown, draining or allowed-down; nearer-gateway counts redirects.", "cause"),
		certRequests: counter("certificates_total", "Certificates requested by TLS handshakes. "+
			"Label outcome: issued, failed, unknown-host, or outside if the host's residency excludes this node.", "outcome"),
		requestDuration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "perigee_edgeproxy_request_seconds",
			Help: "Latency from receiving the request headers to the end of the response. " +
				"Label where: here, hop (ran on another node), cache, nowhere (did not run).",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30},
		}, []string{"where"}),
		retryBudgetExhausted: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_edgeproxy_unretried_total",
			Help: "Requests that failed because the function's retry budget was exhausted.",
		}),
		retries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "perigee_edgeproxy_retries_total",
			Help: "Attempts to run a request after the first attempt.",
		}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "perigee_edgeproxy_inflight_requests",
			Help: "Client requests in progress, including open WebSockets.",
		}),
	}

	m.passthroughOut = counter("passed_connections_total", "TLS connections passed through to a node within the host's residency. "+
		"Label outcome: ok, no-gateway, broken, silent (no response).", "outcome")
	m.passthroughIn = counter("taken_connections_total", "TLS connections that other nodes passed through to this node. "+
		"Label outcome: ok, or the reason for a rejection.", "outcome")
	m.compressedResponses = counter("encoded_responses_total", "Responses selected for compression. "+
		"Label coding: zstd, br, gzip, none (no memory was available for an encoder).", "coding")
	m.openPassthroughs = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_passing_connections",
		Help: "Open TLS connections that this node is passing through.",
	})

	m.openWebSockets = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_open_websockets",
		Help: "Open WebSocket connections from clients.",
	})
	m.refusedConns = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_refused_connections_total",
		Help: "Client connections closed immediately because a connection limit was reached.",
	})
	m.connsClosedForFrameFlood = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_flooded_connections_total",
		Help: "HTTP/2 connections closed because the client sent too many control frames or empty frames.",
	})
	m.droppedLogLines = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_access_log_dropped_total",
		Help: "Access log lines dropped because the disk was slow or full.",
	})

	m.cacheResults = counter("cache_requests_total", "Requests to functions that have caching enabled. "+
		"Label result: hit, stale, checked (revalidated), collapsed, miss, bypass, refused.", "result")
	m.cachedBytes = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_cache_bytes",
		Help: "Approximate memory used by cached responses.",
	})

	m.ejections = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "perigee_edgeproxy_ejections_total",
		Help: "Times that this gateway ejected a replica because it failed more often than its peers.",
	})
	reg.MustRegister(m.ejections, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "perigee_edgeproxy_ejected_replicas",
		Help: "Replicas that this gateway sends only probes, because they failed more often than their peers.",
	}, func() float64 {
		if count := m.countEjected.Load(); count != nil {
			return float64((*count)())
		}
		return 0
	}))

	// Resolve the labels once, so that requests need not look them up.
	for i, status := range statusClasses {
		for j, start := range startKindLabels {
			m.requestsByLabel[i][j] = m.requests.WithLabelValues(status, start)
		}
	}
	for i, where := range runLocationLabels {
		m.durationByLocation[i] = m.requestDuration.WithLabelValues(where)
	}

	reg.MustRegister(
		m.requests, m.requestDuration, m.requestsForwardedToPeers, m.requestsServedForPeers, m.gatewayErrorResponses,
		m.retries, m.retryBudgetExhausted, m.certRequests, m.inFlight,
		m.passthroughOut, m.passthroughIn, m.openPassthroughs, m.openWebSockets, m.compressedResponses,
		m.refusedConns, m.connsClosedForFrameFlood, m.droppedLogLines, m.cacheResults, m.cachedBytes,
	)
	return m
}

// countCompression counts a response that was selected for compression.
func (m *Metrics) countCompression(coding string) {
	m.compressedResponses.WithLabelValues(coding).Inc()
}

// observeRequest records the status and latency of a finished request.
func (m *Metrics) observeRequest(status int, start string, where int, elapsed time.Duration) {
	class := len(statusClasses) - 1
	if status != statusClientClosedRequest && status >= 100 && status < 600 {
		class = status/100 - 1
	}
	label := 0
	for i, s := range startKindLabels {
		if s == start {
			label = i
		}
	}
	m.requestsByLabel[class][label].Inc()
	m.durationByLocation[where].Observe(elapsed.Seconds())
}
