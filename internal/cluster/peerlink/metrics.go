package peerlink

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/perigee-edge/perigee"
)

// Metrics holds a Link's Prometheus metrics. Several Links may share it.
type Metrics struct {
	connections       *prometheus.GaugeVec
	dialsOK           prometheus.Counter
	dialsFailed       prometheus.Counter
	handshakeRetries  prometheus.Counter
	forwardedRequests map[string]prometheus.Counter // by outcome
	acceptLatency     prometheus.Histogram
	requestsServed    [len(alpnByProtocol)]prometheus.Counter
	rawStreams        prometheus.Counter
	panics            prometheus.Counter
	packetsIn         prometheus.Counter
	packetsDropped    prometheus.Counter
	packetsOut        prometheus.Counter
	packetsFailed     prometheus.Counter
	probesAnswered    prometheus.Counter

	tunnels        *prometheus.GaugeVec
	tunnelsRefused prometheus.Counter
	tunnelDrops    prometheus.Counter
	tcpFallbacks   prometheus.Counter

	detours, relayForwarded, relayDropped, relayRefused prometheus.Counter

	spares                                          prometheus.Gauge
	slowExchanges, quicPacketsSent, quicPacketsLost prometheus.Counter
}

// Values of the outcome label for forwarded requests, in addition to the perigee.RefuseCode values.
const (
	forwardOutcomeAccepted = "accepted"
	forwardOutcomeCanceled = "canceled" // canceled before the worker replied
	forwardOutcomeFailed   = "failed"   // any other failure
)

// NewMetrics creates the metrics and registers them with reg, unless reg is nil.
func NewMetrics(reg prometheus.Registerer) *Metrics {
	const space = "perigee_peerlink_"
	dials := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: space + "dials_total",
		Help: "Attempts to connect to a peer. Label result: ok, failed.",
	}, []string{"result"})
	hops := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: space + "hops_total",
		Help: "Requests forwarded to peers. " +
			"Label outcome: accepted, canceled, failed, or a rejection (overloaded, draining, not-here, not-allowed, " +
			"deadline, unreachable, silent).",
	}, []string{"outcome"})
	served := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: space + "requests_served_total",
		Help: "Requests handled for peers, joining nodes and admin clients. " +
			"Label protocol: peer, control, join, admin.",
	}, []string{"protocol"})
	packets := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: space + "packets_total",
		Help: "Membership protocol packets. " +
			"Label result: received, dropped (the queue was full), sent, failed (could not be sent).",
	}, []string{"result"})
	relayed := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: space + "relay_packets_total",
		Help: "Packets on detours. Label result: forwarded (on behalf of other nodes), " +
			"dropped (a queue was full or the next node unreachable), refused (not between two members).",
	}, []string{"result"})

	m := &Metrics{
		spares: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: space + "spare_connections",
			Help: "Additional connections that this node has opened because paths to peers are congested or lose packets.",
		}),
		slowExchanges: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "slow_requests_total",
			Help: "Requests that timed out between this node and a reachable peer, or waited there for over a second plus five round trips.",
		}),
		quicPacketsSent: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "quic_packets_sent_total",
			Help: "QUIC packets sent to peers.",
		}),
		quicPacketsLost: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "quic_packets_lost_total",
			Help: "QUIC packets with data that were lost on the way to peers.",
		}),
		detours: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "detours_total",
			Help: "Switches to a relay because a peer was unreachable directly.",
		}),
		relayForwarded: relayed.WithLabelValues("forwarded"),
		relayDropped:   relayed.WithLabelValues("dropped"),
		relayRefused:   relayed.WithLabelValues("refused"),
		connections: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: space + "connections",
			Help: "Open QUIC connections on the cluster port. " +
				"Label protocol: peer, control, join, admin, lane (carries large bodies), relay (carries relayed packets). " +
				"Label side: in (accepted), out (dialed).",
		}, []string{"protocol", "side"}),
		handshakeRetries: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "handshake_retries_total",
			Help: "Handshakes that required address validation because the handshake rate was high.",
		}),
		acceptLatency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    space + "hop_accept_seconds",
			Help:    "Time from forwarding a request's headers until the peer accepts or rejects the request.",
			Buckets: []float64{.0001, .0003, .001, .003, .01, .03, .1, .3, 1},
		}),
		rawStreams: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "raw_streams_total",
			Help: "Membership protocol streams opened by peers.",
		}),
		panics: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "handler_panics_total",
			Help: "Panics in request handlers. Each one indicates a bug.",
		}),
		probesAnswered: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "probes_answered_total", Help: "Reachability probes answered.",
		}),
		tunnels: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: space + "tunnels",
			Help: "Open TCP tunnels, which carry cluster traffic where UDP is blocked. " +
				"Label side: in (accepted), out (dialed).",
		}, []string{"side"}),
		tunnelsRefused: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "tunnels_refused_total",
			Help: "TCP tunnels rejected because of a connection limit, a missing handshake or a missing identity.",
		}),
		tunnelDrops: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "tunnel_packets_dropped_total",
			Help: "Packets dropped because the queue of a TCP tunnel was full.",
		}),
		tcpFallbacks: prometheus.NewCounter(prometheus.CounterOpts{
			Name: space + "fallbacks_total",
			Help: "Fallbacks to TCP because a peer was unreachable over UDP.",
		}),
		dialsOK:           dials.WithLabelValues("ok"),
		dialsFailed:       dials.WithLabelValues("failed"),
		packetsIn:         packets.WithLabelValues("received"),
		packetsDropped:    packets.WithLabelValues("dropped"),
		packetsOut:        packets.WithLabelValues("sent"),
		packetsFailed:     packets.WithLabelValues("failed"),
		forwardedRequests: map[string]prometheus.Counter{},
	}

	for _, o := range []string{
		forwardOutcomeAccepted, forwardOutcomeCanceled, forwardOutcomeFailed,
		string(perigee.RefusedOverloaded), string(perigee.RefusedDraining), string(perigee.RefusedNotHere), string(perigee.RefusedNotAllowed),
		string(perigee.RefusedDeadline), string(perigee.RefusedUnreachable), string(perigee.RefusedSilent),
	} {
		m.forwardedRequests[o] = hops.WithLabelValues(o)
	}
	for p := range protoLane { // lanes carry no requests
		m.requestsServed[p] = served.WithLabelValues(p.String())
	}

	if reg != nil {
		reg.MustRegister(m.connections, dials, m.handshakeRetries, hops, m.acceptLatency, served, m.rawStreams, m.panics, packets, m.probesAnswered, m.tunnels, m.tunnelsRefused, m.tunnelDrops, m.tcpFallbacks, m.detours, relayed)
		reg.MustRegister(m.spares, m.slowExchanges, m.quicPacketsSent, m.quicPacketsLost)
	}
	return m
}

func (m *Metrics) addConnections(c *conn, change float64) {
	m.connections.WithLabelValues(c.proto.String(), directionLabel(c.outbound)).Add(change)
}

func (m *Metrics) addTunnels(t *tunnel, change float64) {
	m.tunnels.WithLabelValues(directionLabel(t.outbound)).Add(change)
}

func directionLabel(outbound bool) string {
	if outbound {
		return "out"
	}
	return "in"
}
