package peerlink

import (
	"context"
	"crypto/ed25519"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// protocol identifies the application protocol of a connection.
type protocol uint8

const (
	protoPeer protocol = iota
	protoControl
	protoJoin
	protoAdmin
	protoLane
	protoRelay
)

var alpnByProtocol = [...]string{protoPeer: ALPNPeer, protoControl: ALPNControl, protoJoin: ALPNJoin, protoAdmin: ALPNAdmin, protoLane: ALPNLane, protoRelay: ALPNRelay}

func (p protocol) alpn() string { return alpnByProtocol[p] }

func (p protocol) String() string {
	return [...]string{protoPeer: "peer", protoControl: "control", protoJoin: "join", protoAdmin: "admin", protoLane: "lane", protoRelay: "relay"}[p]
}

// betweenNodes reports whether both ends of the connection are nodes.
func (p protocol) betweenNodes() bool { return p.isShared() || p == protoLane || p == protoRelay }

// isShared reports whether the connection carries the exchanges between two nodes.
func (p protocol) isShared() bool { return p == protoPeer || p == protoControl }

// conn is a QUIC connection with its peer identity and usage state.
type conn struct {
	quicConn *quic.Conn
	proto    protocol
	outbound bool
	claims   perigee.NodeClaims // the peer's identity; zero for joining nodes and admin clients
	key      ed25519.PublicKey  // the peer's authenticated key; nil for joining nodes
	remote   netip.AddrPort     // address at connection time; the peer may migrate
	openedAt time.Time

	relayed            bool // the packets take a detour
	answersDirectPings bool // a direct shared connection whose peer answers pings
	pings              pingState
	arrivals           arrivals

	bypassed     context.Context // done once the connection's path has failed while another one reaches the peer
	markBypassed context.CancelFunc

	handshakeDuration time.Duration   // handshake duration; 0 for inbound connections
	lanes             *laneSet        // nil unless bodies can move to lanes
	stripes           *receiveStripes // nil unless the connection is shared
	starts            startGate       // used only on inbound peer connections

	streams        atomic.Int64 // number of open streams
	lastUse        atomic.Int64 // when a stream last opened or closed, in Unix nanoseconds
	primed         atomic.Bool  // may be unused for standbyTimeout; see prime.go
	retired        atomic.Bool  // no new streams; closed when the last one ends
	inDoubt        atomic.Bool  // the peer has missed an accept timeout, and has met none on this connection since
	peerHasStreams atomic.Bool  // the last pong had flagOpenStreams

	gauge          windowGauge
	responseWindow atomic.Uint64            // the congestion window in the last window frame
	peerIsCrowded  atomic.Bool              // the last window frame had windowCrowded
	pool           atomic.Pointer[connPool] // the pool that is keyed by the peer's ID; nil for inbound connections
	spare          atomic.Bool              // gets new streams only during congestion

	counters connCounters
}

func newConn(q *quic.Conn, p protocol, outbound bool) *conn {
	c := &conn{quicConn: q, proto: p, outbound: outbound, remote: addrPort(q.RemoteAddr()), openedAt: time.Now()}
	if certs := q.ConnectionState().TLS.PeerCertificates; len(certs) > 0 {
		c.key, _ = certs[0].PublicKey.(ed25519.PublicKey)
	}
	_, c.relayed = q.RemoteAddr().(relayAddr)
	c.answersDirectPings = p.isShared() && !c.relayed && q.ConnectionState().SupportsDatagrams.Remote
	c.bypassed, c.markBypassed = context.WithCancel(context.Background())
	c.responseWindow.Store(initialWindow)
	c.lastUse.Store(c.openedAt.UnixNano())
	return c
}

// openStream opens a stream, which the caller must release with closeStream. At the peer's stream limit it blocks, or
// returns quic.StreamLimitReachedError if dontWait is set.
func (c *conn) openStream(ctx context.Context, dontWait bool) (st *quic.Stream, err error) {
	c.trackStream()
	if dontWait {
		st, err = c.quicConn.OpenStream()
	} else {
		st, err = c.quicConn.OpenStreamSync(ctx)
	}
	if err != nil {
		c.closeStream()
	}
	return st, err
}

func (c *conn) trackStream() {
	c.streams.Add(1)
	c.lastUse.Store(time.Now().UnixNano())
}

func (c *conn) closeStream() {
	c.lastUse.Store(time.Now().UnixNano())
	c.streams.Add(-1)
}

// idleDuration returns how long the connection has carried no stream.
func (c *conn) idleDuration(now time.Time) time.Duration {
	if c.streams.Load() > 0 {
		return 0
	}
	return now.Sub(time.Unix(0, c.lastUse.Load()))
}

// retire stops new streams from using the connection, its tunnel and its spares. Existing streams continue. It returns false
// if the connection was already retired.
func (c *conn) retire() bool {
	if !c.retireAlone() {
		return false
	}
	c.retireSiblings()
	return true
}

// retireAlone is like retire, but leaves the rest of the pool in use.
func (c *conn) retireAlone() bool {
	if t := tunnelOf(c.quicConn); t != nil {
		t.retired.Store(true)
	}
	return !c.retired.Swap(true)
}

func (c *conn) alive() bool { return c.quicConn.Context().Err() == nil && !c.retired.Load() }

// rtt returns the smoothed round-trip time, or the handshake duration until QUIC has a sample. A handshake slower than
// 200 ms retransmits its first packet and yields no sample, so quic-go would report its default of 100 ms.
func (c *conn) rtt() time.Duration {
	stats := c.quicConn.ConnectionStats()
	if !hasRTTSample(stats) {
		return max(stats.SmoothedRTT, c.handshakeDuration)
	}
	return stats.SmoothedRTT
}

// hasRTTSample reports whether QUIC has measured a round trip. The deviation alone does not tell, because it returns to
// zero on a steady path.
func hasRTTSample(stats quic.ConnectionStats) bool {
	const assumedRTT = 100 * time.Millisecond // what quic-go reports before the first sample
	return stats.MeanDeviation != 0 || stats.MinRTT != assumedRTT
}

// packetsReceived returns how many packets came from the peer so far.
func (c *conn) packetsReceived() uint64 { return c.quicConn.ConnectionStats().PacketsReceived }

func (c *conn) close(code quic.ApplicationErrorCode, why string) {
	if c.proto == protoPeer && !c.outbound {
		why += c.starts.close()
	}
	_ = c.quicConn.CloseWithError(code, why) // fails only if already closed
}

// closeWith closes the connection when parent closes, unless stop is called first.
func (c *conn) closeWith(parent *conn) (stop func() bool) {
	return context.AfterFunc(parent.quicConn.Context(), func() { c.close(closeCodeUnused, "the shared connection has closed") })
}

// sharedID returns a name for the connection that only its two ends know.
func (c *conn) sharedID() string {
	state := c.quicConn.ConnectionState().TLS
	id, _ := state.ExportKeyingMaterial("EXPORTER-perigee-lane", nil, 16) // cannot fail with TLS 1.3
	return string(id)
}

// sourceNetwork returns the network that the other side dialled from: an IPv4 address or an IPv6 /64.
func (c *conn) sourceNetwork() netip.Addr {
	return sourceNetworkOf(c.remote)
}

func sourceNetworkOf(remote netip.AddrPort) netip.Addr {
	a := remote.Addr()
	if a.Is4() {
		return a
	}
	p, err := a.WithZone("").Prefix(64)
	if err != nil {
		return netip.Addr{}
	}
	return p.Addr()
}

// addrPort converts a net.Addr. It returns the zero AddrPort if the address is invalid.
func addrPort(a net.Addr) netip.AddrPort {
	if u, ok := a.(*net.UDPAddr); ok {
		ap := u.AddrPort()
		return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
	}
	ap, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

// connRegistry tracks a Link's open connections. It is safe for concurrent use.
type connRegistry struct {
	mu                 sync.RWMutex // guards the fields below
	all                map[*conn]struct{}
	byNode             map[perigee.NodeID][]*conn
	inboundCount       [len(alpnByProtocol)]int // inbound connections
	nonMembersBySource map[netip.Addr]int       // inbound join and admin connections per source network
}

func newConnRegistry() *connRegistry {
	return &connRegistry{
		all:                map[*conn]struct{}{},
		byNode:             map[perigee.NodeID][]*conn{},
		nonMembersBySource: map[netip.Addr]int{},
	}
}

// add registers a connection unless its protocol has reached the inbound limit. For join and admin connections, one
// source network may use only a quarter of the limit, so that a single host cannot lock others out.
func (r *connRegistry) add(c *conn, limit int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !c.outbound {
		guest := !c.proto.betweenNodes()
		if r.inboundCount[c.proto] >= limit || (guest && r.nonMembersBySource[c.sourceNetwork()] >= max(1, limit/4)) {
			return false
		}
		r.inboundCount[c.proto]++
		if guest {
			r.nonMembersBySource[c.sourceNetwork()]++
		}
	}
	r.all[c] = struct{}{}
	if c.proto.isShared() {
		r.byNode[c.claims.ID] = append(r.byNode[c.claims.ID], c)
	}
	return true
}

// remove reports whether the connection was registered.
func (r *connRegistry) remove(c *conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.all[c]; !ok {
		return false
	}
	delete(r.all, c)
	if !c.outbound {
		r.inboundCount[c.proto]--
	}
	if !c.proto.betweenNodes() {
		r.nonMembersBySource[c.sourceNetwork()]--
		if r.nonMembersBySource[c.sourceNetwork()] <= 0 {
			delete(r.nonMembersBySource, c.sourceNetwork())
		}
		return true
	}
	rest := slices.DeleteFunc(slices.Clone(r.byNode[c.claims.ID]), func(o *conn) bool { return o == c })
	if len(rest) == 0 {
		delete(r.byNode, c.claims.ID)
	} else {
		r.byNode[c.claims.ID] = rest
	}
	return true
}

func (r *connRegistry) snapshot() []*conn {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.AppendSeq(make([]*conn, 0, len(r.all)), maps.Keys(r.all))
}

// connsToNode returns the shared connections with a node. The slice must not be changed.
func (r *connRegistry) connsToNode(id perigee.NodeID) []*conn {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.byNode[id]
}
