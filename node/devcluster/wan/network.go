package wan

import (
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// Network simulates a wide-area network between the wrapped sockets of one process. It is safe for concurrent use.
// Changes take effect immediately, and Block and SetPartitioned also drop packets in flight.
type Network struct {
	rtt func(from, to perigee.Region) time.Duration

	mu                 sync.RWMutex // guards the fields below
	locations          map[address]location
	lossRate           map[regionPair]float64
	blocked            map[regionPair]bool
	partitionedRegions map[perigee.Region]bool
	socketCount        uint64 // number of sockets wrapped; seeds each socket's packet loss

	buffers sync.Pool // free buffers, as *[]byte
}

// location is the region and socket to which an address belongs.
type location struct {
	region perigee.Region
	socket *delayedSocket
}

// address is a comparable net.Addr: the IP and port for UDP, otherwise the string form.
type address struct {
	udp  netip.AddrPort
	text string
}

// New returns a network that delays each packet by half of rtt(from, to). rtt, for example from Table.RTTFunc, is
// called concurrently for every packet. A result of zero or less means no delay.
func New(rtt func(from, to perigee.Region) time.Duration) *Network {
	return &Network{
		rtt:                rtt,
		locations:          map[address]location{},
		lossRate:           map[regionPair]float64{},
		blocked:            map[regionPair]bool{},
		partitionedRegions: map[perigee.Region]bool{},
		buffers:            sync.Pool{New: func() any { b := make([]byte, 0, 2048); return &b }},
	}
}

// Wrap places a socket in a region and returns it with the network's delays on WriteTo. It owns c
// from then on: closing the result closes c, and ends the goroutine that Wrap started.
//
// Packets to addresses outside the network are sent immediately. So are packets with a one-way delay below 0.5 ms,
// which is less than the timer error. Other packets are accurate to about 1 ms, never early, and ordered per address
// pair. Each socket queues at most 16,384 packets and 32 MiB, and drops the excess. Close sends queued packets
// immediately, because the last one often closes a connection.
//
// A socket bound to the wildcard address is registered under the loopback addresses.
func (n *Network) Wrap(c net.PacketConn, region perigee.Region) net.PacketConn {
	n.mu.Lock()
	n.socketCount++
	e := newDelayedSocket(c, n, region, n.socketCount)
	for _, a := range e.addrs {
		n.locations[a] = location{region, e}
	}
	n.mu.Unlock()
	go e.run()
	return e
}

// SetLoss sets the packet loss probability, from 0 to 1, in both directions between two regions. Losses are
// deterministic for the same sequence of sockets and packets.
func (n *Network) SetLoss(a, b perigee.Region, p float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lossRate[regionPair{a, b}], n.lossRate[regionPair{b, a}] = p, p
}

// Block stops all packets between two regions, or lets them pass again.
func (n *Network) Block(a, b perigee.Region, blocked bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked[regionPair{a, b}], n.blocked[regionPair{b, a}] = blocked, blocked
}

// Blocked reports whether Block has stopped the packets between two regions.
func (n *Network) Blocked(a, b perigee.Region) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.blocked[regionPair{a, b}]
}

// SetPartitioned isolates a region or reconnects it. All packets that wrapped sockets send to or from an isolated region are
// dropped. Packets from sockets outside the network still arrive, but get no reply.
func (n *Network) SetPartitioned(region perigee.Region, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.partitionedRegions[region] = cut
}

// linkConditions describes the simulated conditions between a sender and a destination.
type linkConditions struct {
	simulated bool // the destination is a wrapped socket
	to        perigee.Region
	reachable bool
	lossRate  float64
}

func (n *Network) conditions(from perigee.Region, to address) linkConditions {
	n.mu.RLock()
	defer n.mu.RUnlock()
	h, known := n.locations[to]
	if !known {
		return linkConditions{reachable: !n.partitionedRegions[from]}
	}
	p := regionPair{from, h.region}
	return linkConditions{
		simulated: true,
		to:        h.region,
		reachable: !n.partitionedRegions[from] && !n.partitionedRegions[h.region] && !n.blocked[p],
		lossRate:  n.lossRate[p],
	}
}

func (n *Network) isReachable(from, to perigee.Region) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return !n.partitionedRegions[from] && !n.partitionedRegions[to] && !n.blocked[regionPair{from, to}]
}

// unregister unregisters a closed socket's addresses, unless a new socket has reused them.
func (n *Network) unregister(e *delayedSocket) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range e.addrs {
		if n.locations[a].socket == e {
			delete(n.locations, a)
		}
	}
}

// addressOf makes a comparable address. IPv4 addresses of dual-stack sockets are unmapped.
func addressOf(a net.Addr) address {
	u, ok := a.(*net.UDPAddr)
	if !ok {
		return address{text: a.Network() + " " + a.String()}
	}
	ap := u.AddrPort()
	return address{udp: netip.AddrPortFrom(ap.Addr().Unmap().WithZone(""), ap.Port())}
}

// localAddrs returns the addresses at which other sockets in this process can reach a socket bound to a.
func localAddrs(a net.Addr) []address {
	at := addressOf(a)
	if !at.udp.IsValid() || !at.udp.Addr().IsUnspecified() {
		return []address{at}
	}
	port := at.udp.Port()
	return []address{
		{udp: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port)},
		{udp: netip.AddrPortFrom(netip.IPv6Loopback(), port)},
	}
}
