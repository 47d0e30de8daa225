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
	alarm   *alarm
	buffers sync.Pool // free buffers, as *[]byte
	running sync.WaitGroup

	mu     sync.Mutex // guards the fields below and all links, NAT devices and shapers
	ports  map[netip.Addr]*port
	links  map[way]*link
	chance *rand.Rand
	queue  packetQueue
	seq    uint64
}

type way struct{ from, to *port }

// port connects a node to the switch. Its fields are immutable unless they are guarded by network.mu.
type port struct {
	region perigee.Region
	tun    *tun

	private, public netip.Addr // guarded by network.mu; equal without NAT
	box             *natDevice // guarded by network.mu; nil without NAT
	up, down        shaper     // guarded by network.mu
	traffic         Traffic    // guarded by network.mu
	noUDP           bool       // guarded by network.mu
}

// Traffic counts the IP packets that a node has sent and received, headers included.
type Traffic struct {
	SentPackets, ReceivedPackets int64
	SentBytes, ReceivedBytes     int64
	Dropped                      int64 // packets dropped by loss, partitions, NAT or a full queue
}

func newNetwork(rtt func(from, to perigee.Region) time.Duration, seed uint64) (*network, error) {
	a, err := newAlarm()
	if err != nil {
		return nil, err
	}
	n := &network{
		rtt: rtt, alarm: a, buffers: sync.Pool{New: func() any { b := make([]byte, mtu); return &b }},
		ports: map[netip.Addr]*port{}, links: map[way]*link{}, chance: rand.New(rand.NewPCG(seed, 0)),
	}
	n.running.Go(n.deliver)
	return n, nil
}

// plug connects a port and starts reading its packets.
func (n *network) plug(p *port) {
	n.mu.Lock()
	n.ports[p.public] = p
	n.mu.Unlock()
	n.running.Go(func() {
		for {
			data := n.buffers.Get().(*[]byte)
			*data = (*data)[:mtu]
			read, err := p.tun.file.Read(*data)
			if err != nil {
				return // closed
			}
			*data = (*data)[:read]
			if !n.send(p, data, time.Now()) {
				n.buffers.Put(data)
			}
		}
	})
}

// send schedules a packet for delivery. It returns false if the packet is dropped.
func (n *network) send(from *port, data *[]byte, now time.Time) bool {
	p := packet(*data)
	if !p.valid() {
		return false // such as IPv6 router solicitations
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
func (n *network) route(from *port, p packet, now time.Time) (transit, bool) {
	if p.source() != from.private || from.box != nil && !from.box.out(p, now) {
		return transit{}, false
	}
	to := n.ports[p.destined()]
	if to == nil || to == from || p.proto() == protoUDP && (from.noUDP || to.noUDP) {
		return transit{}, false
	}
	l := n.linkLocked(from, to)
	if !l.open(now) || l.Loss > 0 && n.chance.Float64() < l.Loss {
		return transit{}, false
	}
	at, ok := from.up.pass(now, len(p))
	if ok {
		at, ok = l.line.pass(at, len(p))
	}
	if !ok {
		return transit{}, false
	}
	at = at.Add(l.delay)
	if l.Jitter > 0 {
		at = at.Add(time.Duration(n.chance.Int64N(int64(l.Jitter) + 1)))
	}
	if at.Before(l.last) {
		at = l.last // preserve packet order
	}
	l.last = at
	return transit{due: at, way: l, to: to}, true
}

func (n *network) linkLocked(from, to *port) *link {
	l := n.links[way{from, to}]
	if l == nil {
		l = &link{}
		n.links[way{from, to}] = l
		n.configureLocked(from, to, LinkConfig{})
	}
	return l
}

func (n *network) configureLocked(from, to *port, c LinkConfig) {
	l := n.linkLocked(from, to)
	l.LinkConfig = c
	l.delay = n.rtt(from.region, to.region) / 2
	if c.RTT > 0 {
		l.delay = c.RTT / 2
	}
	l.line = shaper{rate: c.Bandwidth, queue: from.up.queue}
}

// push queues a packet. The caller holds mu.
func (n *network) push(t transit) {
	n.seq++
	t.seq = n.seq
	heap.Push(&n.queue, t)
	if n.queue[0].seq == t.seq {
		n.alarm.set(time.Until(t.due))
	}
}

// deliver hands packets over when they are due, until the alarm is closed.
func (n *network) deliver() {
	var batch []transit
	for n.alarm.wait() {
		batch = n.due(time.Now(), batch[:0])
		for _, t := range batch {
			t.to.tun.write(*t.data)
			n.buffers.Put(t.data)
		}
	}
}

// due dequeues the packets that are due and sets the alarm for the next one.
func (n *network) due(now time.Time, batch []transit) []transit {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(n.queue) > 0 && !n.queue[0].due.After(now) {
		t := heap.Pop(&n.queue).(transit)
		if n.arrive(&t, now) {
			batch = append(batch, t)
		}
	}
	if len(n.queue) > 0 {
		n.alarm.set(time.Until(n.queue[0].due))
	}
	return batch
}

// arrive reports whether a packet can be delivered now. If not, it is delayed by the receiver's bandwidth limit
// or dropped, for example because the link was cut while it was in flight. The caller holds mu.
func (n *network) arrive(t *transit, now time.Time) bool {
	p := packet(*t.data)
	if !t.arrived {
		at, ok := t.to.down.pass(t.due, len(p))
		if !ok || !t.way.open(now) {
			n.buffers.Put(t.data)
			return false
		}
		t.arrived = true
		if at.After(now) {
			t.due = at
			n.push(*t)
			return false
		}
	}
	if t.to.box != nil && !t.to.box.in(p, now) {
		n.buffers.Put(t.data)
		return false
	}
	t.to.traffic.ReceivedPackets++
	t.to.traffic.ReceivedBytes += int64(len(p))
	return true
}

// readdress changes a port's address immediately.
func (n *network) readdress(p *port, addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.ports, p.public)
	p.private, p.public = addr, addr
	n.ports[addr] = p
}

// eachLink calls f with the links from every port of one group to every port of the other.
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
	n.alarm.close()
	n.mu.Lock()
	for _, p := range n.ports {
		p.tun.file.Close()
	}
	n.mu.Unlock()
	n.running.Wait()
}
