package peerlink

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

// ALPN protocol identifiers.
const (
	ALPNPeer    = "perigee-peer/1"
	ALPNControl = "perigee-control/1"
	ALPNJoin    = "perigee-join/1"
	ALPNAdmin   = "perigee-admin/1"
	ALPNLane    = "perigee-lane/1"
	ALPNRelay   = "perigee-relay/1"
)

// Config holds a Link's dependencies and limits. A zero limit selects the default. It must not be modified after New.
type Config struct {
	Socket   net.PacketConn // the mesh port, closed by Run; only a *net.UDPConn supports batching and ECN
	Identity *identity.Node

	// TCP listens on the same port for peers that cannot use UDP. Run closes it. Nil disables the TCP fallback in both
	// directions.
	TCP net.Listener

	// Allow returns an error to reject a node, for example a revoked one. It is called concurrently, on every handshake
	// and by CloseUnauthorized. Nil allows every node in the cluster.
	Allow func(perigee.NodeClaims) error

	// AllowKey returns an error if a node's name is registered to a different key or, when id is empty, if an admin
	// client's key is revoked. It is called for every node connection, and by CloseUnauthorized for admin clients too. Nil allows
	// every key.
	AllowKey func(id perigee.NodeID, key ed25519.PublicKey) error

	// Addr returns the mesh address of a node, false if it is not known. It is called at each dial.
	Addr func(perigee.NodeID) (netip.AddrPort, bool)

	// NodeAt returns the node whose mesh address this is, or "". It is called before each handshake. Nil knows no node.
	NodeAt func(netip.AddrPort) perigee.NodeID

	// Members returns the other members, and whether each is believed to be running. Only they
	// relay packets, and only for each other. It is called a few times per second. Nil disables detours.
	Members func() map[perigee.NodeID]bool

	// Down reports whether membership has declared a node dead, or the node has left; see Link.Gone. It needs Members. Nil
	// means that no node is down.
	Down func(perigee.NodeID) bool

	// Faultless reports that no path is broken, so that pings can be rare. Only a simulation can know that. It may be nil.
	Faultless func() bool

	// The handlers of the four protocols. A protocol whose handler is nil is refused at the handshake,
	// except that control also carries raw streams and is always offered.
	Hops, Control, Join, Admin http.Handler

	Logger  *slog.Logger // nil = slog.Default()
	Metrics *Metrics     // if nil, metrics are not exported

	// DisableCompression keeps workers from compressing their responses to this node; see Responder.Compress.
	DisableCompression bool

	// MinAcceptTimeout is how long a worker has to accept a request, or at least to send a packet; see Link.RoundTripHop.
	// The effective timeout is at least three round trips. The default is 300 ms. With all CPUs busy, a node's p99 accept
	// latency is 120 ms with one guest per CPU and 250 ms with three. A lower value would take busy nodes for silent ones,
	// and a higher one delays failover after a crash.
	MinAcceptTimeout time.Duration

	DialTimeout time.Duration // handshake timeout, capped at 3 RTTs + 1 s if the RTT is known; default 3 s
	HeadTimeout time.Duration // timeout for request headers and for TCP handshakes; default 10 s

	// IdleTimeout closes a connection that receives no packets, not even acknowledgements. The default is 15 s.
	IdleTimeout time.Duration

	// KeepAlive is the interval at which the dialing side pings an idle connection. The default of 5 s fits three pings
	// into IdleTimeout.
	KeepAlive time.Duration

	// UnusedTimeout closes a connection that has had no streams for this long. The default of 5 min trades a few
	// keep-alive packets against the round trip needed to reconnect. Joining nodes and admin clients get a tenth of it.
	// One connection for requests to each recently used peer stays open for a day.
	UnusedTimeout time.Duration

	// UDPRetryInterval is the delay before retrying UDP after a fallback to TCP. It doubles after each failure, up to one
	// minute. The default is 5 s.
	UDPRetryInterval time.Duration

	DataConns             int // connections per peer for forwarded requests (each is bound to one core); default 2
	MaxStreams            int // concurrent streams per inbound connection; default 10000
	MaxPeers              int // inbound node connections per protocol (peer, control); default 8192
	MaxNonMemberConns     int // inbound connections per protocol (join, admin), at most a quarter per source; default 64
	AddressValidationRate int // handshakes per second above which address validation is required; default 200

	PacketQueue int // packets waiting for ReadPacket; more are dropped and counted; default 1024
	RawQueue    int // raw streams waiting for AcceptRaw; more are refused; default 64

	// WindowBudget limits the sum of the receive windows of all lanes. When it is used up, further large bodies stay on
	// their shared connections, where they are slower. The default is 96 MiB.
	WindowBudget perigee.Bytes

	// StatelessResetKey lets peers detect immediately that this node has restarted. If it is nil, a random key is used
	// and peers notice only after IdleTimeout.
	StatelessResetKey *[32]byte

	// ConnIDPrefix is the prefix of this process's QUIC connection IDs. It defaults to zeros. Processes that share a
	// port must use different prefixes, and so must a process that restarts, unless its prefix is zero.
	ConnIDPrefix [4]byte
}

func (c Config) withDefaults() (Config, error) {
	switch {
	case c.Socket == nil:
		return c, errors.New("peerlink config: Socket is nil: set it to the mesh port's socket")
	case c.Identity == nil:
		return c, errors.New("peerlink config: Identity is nil: load the node's key and certificate first")
	case c.Addr == nil:
		return c, errors.New("peerlink config: Addr is nil: set it to a function that looks up node addresses")
	}

	if c.Allow == nil {
		c.Allow = func(perigee.NodeClaims) error { return nil }
	}
	if c.AllowKey == nil {
		c.AllowKey = func(perigee.NodeID, ed25519.PublicKey) error { return nil }
	}
	if c.NodeAt == nil {
		c.NodeAt = func(netip.AddrPort) perigee.NodeID { return "" }
	}
	if c.Down == nil {
		c.Down = func(perigee.NodeID) bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Metrics == nil {
		c.Metrics = NewMetrics(discard{})
	}

	for _, d := range []struct {
		name  string
		value *time.Duration
		def   time.Duration
	}{
		{"MinAcceptTimeout", &c.MinAcceptTimeout, 300 * time.Millisecond},
		{"DialTimeout", &c.DialTimeout, 3 * time.Second},
		{"HeadTimeout", &c.HeadTimeout, 10 * time.Second},
		{"IdleTimeout", &c.IdleTimeout, 15 * time.Second},
		{"KeepAlive", &c.KeepAlive, 5 * time.Second},
		{"UnusedTimeout", &c.UnusedTimeout, 5 * time.Minute},
		{"UDPRetryInterval", &c.UDPRetryInterval, 5 * time.Second},
	} {
		if *d.value < 0 {
			return c, fmt.Errorf("peerlink config: %s is %v: use a positive duration, or 0 for %v", d.name, *d.value, d.def)
		}
		if *d.value == 0 {
			*d.value = d.def
		}
	}

	for _, n := range []struct {
		name  string
		value *int
		def   int
	}{
		{"DataConns", &c.DataConns, 2},
		{"MaxStreams", &c.MaxStreams, 10000},
		{"MaxPeers", &c.MaxPeers, 8192},
		{"MaxNonMemberConns", &c.MaxNonMemberConns, 64},
		{"AddressValidationRate", &c.AddressValidationRate, 200},
		{"PacketQueue", &c.PacketQueue, 1024},
		{"RawQueue", &c.RawQueue, 64},
	} {
		if *n.value < 0 {
			return c, fmt.Errorf("peerlink config: %s is %d: use a positive number, or 0 for %d", n.name, *n.value, n.def)
		}
		if *n.value == 0 {
			*n.value = n.def
		}
	}

	if c.KeepAlive >= c.IdleTimeout {
		return c, fmt.Errorf("peerlink config: KeepAlive %v must be less than IdleTimeout %v", c.KeepAlive, c.IdleTimeout)
	}
	if c.WindowBudget == 0 {
		c.WindowBudget = 96 * perigee.MiB
	}
	return c, nil
}
