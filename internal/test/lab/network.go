//go:build linux

package lab

import (
	"container/heap"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

// network is the switch that delays and forwards packets between nodes.
type network struct {
	rtt     func(from, to perigee.Region) time.Duration
	timer   *preciseTimer
	buffers sync.Pool // free buffers, as *[]byte
	running sync.WaitGroup

	mu                sync.Mutex // guards the fields below and all links, NAT devices and shapers
	switchPortsByAddr map[netip.Addr]*switchPort
	links             map[portPair]*link
	rng               *rand.Rand
	queue             packetQueue
	seq               uint64
}

type portPair struct{ from, to *switchPort }

// switchPort connects a node to the switch. Its fields are immutable unless they are guarded by network.mu.
type switchPort struct {
	region perigee.Region
	tun    *tun

	private, public  netip.Addr    // guarded by network.mu; equal without NAT
	nat              *natDevice    // guarded by network.mu; nil without NAT
	uplink, downlink trafficShaper // guarded by network.mu
	traffic          Traffic       // guarded by network.mu
	noUDP            bool          // guarded by network.mu
}

// Traffic counts the IP packets that a node has sent and received, headers included.
type Traffic struct {
	SentPackets, ReceivedPackets int64
	SentBytes, ReceivedBytes     int64
	Dropped                      int64 // packets dropped by loss, partitions, NAT or a full queue
}

func newNetwork(rtt func(from, to perigee.Region) time.Duration, seed uint64) (*network, error) {
	a, err := newPreciseTimer()
	if err != nil {
		return nil, err
	}
	n := &network{
		rtt:               rtt,
		timer:             a,
		buffers:           sync.Pool{New: func() any { b := make([]byte, mtu); return &b }},
		switchPortsByAddr: map[netip.Addr]*switchPort{},
		links:             map[portPair]*link{},
		rng:               rand.New(rand.NewPCG(seed, 0)),
	}
	n.running.Go(n.deliver)
	return n, nil
}

// attachPort connects a port and starts reading its packets.
func (n *network) attachPort(p *switchPort) {
	n.mu.Lock()
	n.switchPortsByAddr[p.public] = p
	n.mu.Unlock()
	n.running.Go(func() {
		for {
			data := n.buffers.Get().(*[]byte)
			*data = (*data)[:mtu]
			read, err := p.tun.file.Read(*data)
			if err != nil {
				return // the device was closed
			}
			*data = (*data)[:read]
			if !n.send(p, data, time.Now()) {
				n.buffers.Put(data)
			}
		}
	})
}

// send schedules a packet for delivery. It returns false if the packet is dropped.
func (n *network) send(from *switchPort, data *[]byte, now time.Time) bool {
	p := packet(*data)
	if !p.valid() {
		return false // not IPv4, for example an IPv6 router solicitation
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	from.traffic.SentPackets++
	from.traffic.SentBytes += int64(len(p))
	t, ok := n.route(from, p, now)
	if !ok {
		from.traffic.Dropped++
		return false
	}
	t.data = data
	n.push(t)
	return true
}

// route determines a packet's destination and arrival time. The caller holds mu.
func (n *network) route(from *switchPort, p packet, now time.Time) (inFlightPacket, bool) {
	if p.source() != from.private || (from.nat != nil && !from.nat.translateOutbound(p, now)) {
		return inFlightPacket{}, false
	}
	to := n.switchPortsByAddr[p.destination()]
	if to == nil || to == from || (p.proto() == protoUDP && (from.noUDP || to.noUDP)) {
		return inFlightPacket{}, false
	}
	l := n.linkLocked(from, to)
	if loss := l.lossAt(now); !l.isUp(now) || (loss > 0 && n.rng.Float64() < loss) {
		return inFlightPacket{}, false
	}
	at, ok := from.uplink.enqueue(now, len(p))
	if ok {
		at, ok = l.shaper.enqueue(at, len(p))
	}
	if !ok {
		return inFlightPacket{}, false
	}
	at = at.Add(l.delay)
	if l.Jitter > 0 {
		at = at.Add(time.Duration(n.rng.Int64N(int64(l.Jitter) + 1)))
	}
	if at.Before(l.lastArrival) {
		at = l.lastArrival // preserve packet order
	}
	l.lastArrival = at
	return inFlightPacket{deliverAt: at, link: l, to: to}, true
}

func (n *network) linkLocked(from, to *switchPort) *link {
	l := n.links[portPair{from, to}]
	if l == nil {
		l = &link{}
		n.links[portPair{from, to}] = l
		n.configureLocked(from, to, LinkConfig{})
	}
	return l
}

func (n *network) configureLocked(from, to *switchPort, c LinkConfig) {
	l := n.linkLocked(from, to)
	l.LinkConfig, l.configured = c, time.Now()
	l.delay = n.rtt(from.region, to.region) / 2
	if c.RTT > 0 {
		l.delay = c.RTT / 2
	}
	l.shaper = trafficShaper{bitsPerSecond: c.Bandwidth, maxQueueDelay: from.uplink.maxQueueDelay}
}

// push queues a packet. The caller holds mu.
func (n *network) push(t inFlightPacket) {
	n.seq++
	t.seq = n.seq
	heap.Push(&n.queue, t)
	if n.queue[0].seq == t.seq {
		n.timer.set(time.Until(t.deliverAt))
	}
}

// deliver writes packets to their destinations when they are due, until the timer is closed.
func (n *network) deliver() {
	var batch []inFlightPacket
	for n.timer.wait() {
		batch = n.popDuePackets(time.Now(), batch[:0])
		for _, t := range batch {
			t.to.tun.write(*t.data)
			n.buffers.Put(t.data)
		}
	}
}

// popDuePackets dequeues the packets that are due and sets the timer for the next one.
func (n *network) popDuePackets(now time.Time, batch []inFlightPacket) []inFlightPacket {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(n.queue) > 0 && !n.queue[0].deliverAt.After(now) {
		t := heap.Pop(&n.queue).(inFlightPacket)
		if n.tryDeliver(&t, now) {
			batch = append(batch, t)
		}
	}
	if len(n.queue) > 0 {
		n.timer.set(time.Until(n.queue[0].deliverAt))
	}
	return batch
}

// tryDeliver reports whether a packet can be delivered now. If not, it is delayed by the receiver's bandwidth limit
// or dropped, for example because the link was cut while it was in flight. The caller holds mu.
func (n *network) tryDeliver(t *inFlightPacket, now time.Time) bool {
	p := packet(*t.data)
	if !t.latencyElapsed {
		at, ok := t.to.downlink.enqueue(t.deliverAt, len(p))
		if !ok || !t.link.isUp(now) {
			n.buffers.Put(t.data)
			return false
		}
		t.latencyElapsed = true
		if at.After(now) {
			t.deliverAt = at
			n.push(*t)
			return false
		}
	}
	if t.to.nat != nil && !t.to.nat.translateInbound(p, now) {
		n.buffers.Put(t.data)
		return false
	}
	t.to.traffic.ReceivedPackets++
	t.to.traffic.ReceivedBytes += int64(len(p))
	return true
}

// changeAddress changes a port's address immediately.
func (n *network) changeAddress(p *switchPort, addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.switchPortsByAddr, p.public)
	p.private, p.public = addr, addr
	n.switchPortsByAddr[addr] = p
}

// eachLink calls f for the link from each node in from to each node in to.
func (n *network) eachLink(from, to []*Node, f func(*link)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, a := range from {
		for _, b := range to {
			if a != b {
				f(n.linkLocked(a.port, b.port))
			}
		}
	}
}

func (n *network) close() {
	n.timer.close()
	n.mu.Lock()
	for _, p := range n.switchPortsByAddr {
		p.tun.file.Close()
	}
	n.mu.Unlock()
	n.running.Wait()
}
