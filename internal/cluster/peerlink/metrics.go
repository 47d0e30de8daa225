package peerlink

import "github.com/perigee-edge/perigee"

// Metrics holds a Link's metrics. Several Links may share it.
type Metrics struct {
	connections       func(labelValues ...string) Gauge
	dialsOK           Counter
	dialsFailed       Counter
	handshakeRetries  Counter
	forwardedRequests map[string]Counter // by outcome
	acceptLatency     Histogram
	requestsServed    [len(alpnByProtocol)]Counter
	rawStreams        Counter
	panics            Counter
	packetsIn         Counter
	packetsDropped    Counter
	packetsOut        Counter
	packetsFailed     Counter
	probesAnswered    Counter

	tunnels        func(labelValues ...string) Gauge
	tunnelsRefused Counter
	tunnelDrops    Counter
	tcpFallbacks   Counter

	detours, relayForwarded, relayDropped, relayRefused Counter

	spares                                          Gauge
	slowExchanges, quicPacketsSent, quicPacketsLost Counter
}

// Registry creates and exports metrics. A node implements it with Prometheus, which admin clients should not have to compile.
// Counter and Gauge return a function that selects the series with one value for each label.
type Registry interface {
	Counter(name, help string, labels ...string) func(values ...string) Counter
	Gauge(name, help string, labels ...string) func(values ...string) Gauge
	Histogram(name, help string, buckets []float64) Histogram
}

// Counter is a metric that only rises.
type Counter interface {
	Inc()
	Add(float64)
}

// Gauge is a metric that can also fall.
type Gauge interface {
	Counter
	Dec()
}

// Histogram is a metric that counts values in buckets.
type Histogram interface{ Observe(float64) }

// Values of the outcome label for forwarded requests, in addition to the perigee.RefuseCode values.
const (
	forwardOutcomeAccepted = "accepted"
	forwardOutcomeCanceled = "canceled" // canceled before the worker replied
	forwardOutcomeFailed   = "failed"   // any other failure
)

// NewMetrics creates the metrics in reg.
func NewMetrics(reg Registry) *Metrics {
	const space = "perigee_peerlink_"
	dials := reg.Counter(space+"dials_total",
		"Attempts to connect to a peer. Label result: ok, failed.",
		"result")
	hops := reg.Counter(space+"hops_total",
		"Requests forwarded to peers. "+
			"Label outcome: accepted, canceled, failed, or a rejection (overloaded, draining, not-here, not-allowed, "+
			"deadline, unreachable, silent).",
		"outcome")
	served := reg.Counter(space+"requests_served_total",
		"Requests handled for peers, joining nodes and admin clients. "+
			"Label protocol: peer, control, join, admin.",
		"protocol")
	packets := reg.Counter(space+"packets_total",
		"Membership protocol packets. "+
			"Label result: received, dropped (the queue was full), sent, failed (could not be sent).",
		"result")
	relayed := reg.Counter(space+"relay_packets_total",
		"Packets on detours. Label result: forwarded (on behalf of other nodes), "+
			"dropped (a queue was full or the next node unreachable), refused (not between two members).",
		"result")

	m := &Metrics{
		spares: reg.Gauge(space+"spare_connections",
			"Additional connections that this node has opened because paths to peers are congested or lose packets.")(),
		slowExchanges: reg.Counter(space+"slow_requests_total",
			"Requests that timed out between this node and a reachable peer, or waited there for over a second plus five round trips.")(),
		quicPacketsSent: reg.Counter(space+"quic_packets_sent_total",
			"QUIC packets sent to peers.")(),
		quicPacketsLost: reg.Counter(space+"quic_packets_lost_total",
			"QUIC packets with data that were lost on the way to peers.")(),
		detours: reg.Counter(space+"detours_total",
			"Switches to a relay because a peer was unreachable directly.")(),
		relayForwarded: relayed("forwarded"),
		relayDropped:   relayed("dropped"),
		relayRefused:   relayed("refused"),
		connections: reg.Gauge(space+"connections",
			"Open QUIC connections on the cluster port. "+
				"Label protocol: peer, control, join, admin, lane (carries large bodies), relay (carries relayed packets). "+
				"Label side: in (accepted), out (dialed).",
			"protocol", "side"),
		handshakeRetries: reg.Counter(space+"handshake_retries_total",
			"Handshakes that required address validation because the handshake rate was high.")(),
		acceptLatency: reg.Histogram(space+"hop_accept_seconds",
			"Time from forwarding a request's headers until the peer accepts or rejects the request.",
			[]float64{.0001, .0003, .001, .003, .01, .03, .1, .3, 1}),
		rawStreams: reg.Counter(space+"raw_streams_total",
			"Membership protocol streams opened by peers.")(),
		panics: reg.Counter(space+"handler_panics_total",
			"Panics in request handlers. Each one indicates a bug.")(),
		probesAnswered: reg.Counter(space+"probes_answered_total",
			"Reachability probes answered.")(),
		tunnels: reg.Gauge(space+"tunnels",
			"Open TCP tunnels, which carry cluster traffic where UDP is blocked. "+
				"Label side: in (accepted), out (dialed).",
			"side"),
		tunnelsRefused: reg.Counter(space+"tunnels_refused_total",
			"TCP tunnels rejected because of a connection limit, a missing handshake or a missing identity.")(),
		tunnelDrops: reg.Counter(space+"tunnel_packets_dropped_total",
			"Packets dropped because the queue of a TCP tunnel was full.")(),
		tcpFallbacks: reg.Counter(space+"fallbacks_total",
			"Fallbacks to TCP because a peer was unreachable over UDP.")(),
		dialsOK:           dials("ok"),
		dialsFailed:       dials("failed"),
		packetsIn:         packets("received"),
		packetsDropped:    packets("dropped"),
		packetsOut:        packets("sent"),
		packetsFailed:     packets("failed"),
		forwardedRequests: map[string]Counter{},
	}

	for _, o := range []string{
		forwardOutcomeAccepted, forwardOutcomeCanceled, forwardOutcomeFailed,
		string(perigee.RefusedOverloaded), string(perigee.RefusedDraining), string(perigee.RefusedNotHere), string(perigee.RefusedNotAllowed),
		string(perigee.RefusedDeadline), string(perigee.RefusedUnreachable), string(perigee.RefusedSilent),
	} {
		m.forwardedRequests[o] = hops(o)
	}
	for p := range protoLane { // lanes carry no requests
		m.requestsServed[p] = served(p.String())
	}
	return m
}

func (m *Metrics) addConnections(c *conn, change float64) {
	m.connections(c.proto.String(), directionLabel(c.outbound)).Add(change)
}

func (m *Metrics) addTunnels(t *tunnel, change float64) {
	m.tunnels(directionLabel(t.outbound)).Add(change)
}

func directionLabel(outbound bool) string {
	if outbound {
		return "out"
	}
	return "in"
}

// discard is a Registry, and each of its metrics, for a Link whose metrics are not exported.
type discard struct{}

func (d discard) Counter(_, _ string, _ ...string) func(...string) Counter {
	return func(...string) Counter { return d }
}

func (d discard) Gauge(_, _ string, _ ...string) func(...string) Gauge {
	return func(...string) Gauge { return d }
}

func (d discard) Histogram(_, _ string, _ []float64) Histogram { return d }

func (discard) Inc()            {}
func (discard) Dec()            {}
func (discard) Add(float64)     {}
func (discard) Observe(float64) {}
