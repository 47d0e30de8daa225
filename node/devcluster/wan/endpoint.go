package wan

import (
	"container/heap"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	maxQueuedPackets  = 16384 // queue limit per socket; exceeds quic-go's largest congestion window
	maxQueuedBytes    = 32 << 20
	minSimulatedDelay = 500 * time.Microsecond
)

// delayedSocket is a socket with simulated latency. It embeds the interface instead of the concrete socket to hide the
// methods that would let quic-go bypass WriteTo.
type delayedSocket struct {
	net.PacketConn
	net    *Network
	region perigee.Region
	addrs  []address

	mu             sync.Mutex // guards the fields below and keeps packets in WriteTo order
	queue          packetHeap
	queuedBytes    int // total size of the queued packets
	seq            uint64
	lastSendByDest map[address]sendTime // send time of the last queued packet per destination
	rng            *rand.Rand
	closed         bool

	wake chan struct{} // signals run that the queue head changed or the socket closed; never closed
	done chan struct{} // closed by run when it ends
}

// sendTime is when a packet is due. seq breaks ties in WriteTo order.
type sendTime struct {
	due time.Time
	seq uint64
}

// delayedPacket is a delayed packet in the queue.
type delayedPacket struct {
	sendTime
	to         net.Addr
	destKey    address
	destRegion perigee.Region // where the receiver is
	data       *[]byte        // from Network.buffers
}

func newDelayedSocket(c net.PacketConn, n *Network, region perigee.Region, number uint64) *delayedSocket {
	return &delayedSocket{
		PacketConn:     c,
		net:            n,
		region:         region,
		addrs:          localAddrs(c.LocalAddr()),
		lastSendByDest: map[address]sendTime{},
		rng:            rand.New(rand.NewPCG(number, 0)),
		wake:           make(chan struct{}, 1),
		done:           make(chan struct{}),
	}
}

// WriteTo sends b after the simulated one-way latency to addr. It succeeds even if the packet is dropped.
func (e *delayedSocket) WriteTo(b []byte, addr net.Addr) (int, error) {
	if addr == nil {
		return e.PacketConn.WriteTo(b, addr) // let the socket report the error
	}
	key := addressOf(addr)
	route := e.net.conditions(e.region, key)
	var delay time.Duration
	if route.simulated {
		delay = e.net.rtt(e.region, route.to) / 2
	}
	now, err := e.enqueueOrDrop(b, addr, key, route, delay)
	if now {
		return e.PacketConn.WriteTo(b, addr)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// enqueueOrDrop queues or drops a packet, or returns now = true if the caller should send it immediately. It fails only
// if the socket is closed.
func (e *delayedSocket) enqueueOrDrop(b []byte, addr net.Addr, key address, route linkConditions, delay time.Duration) (now bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.closed:
		return false, &net.OpError{Op: "write", Net: addr.Network(), Source: e.LocalAddr(), Addr: addr, Err: net.ErrClosed}
	case !route.reachable:
		return false, nil
	case route.lossRate > 0 && e.rng.Float64() < route.lossRate:
		return false, nil
	}
	last, waiting := e.lastSendByDest[key]
	if delay < minSimulatedDelay && !waiting {
		return true, nil
	}
	if len(e.queue) >= maxQueuedPackets || e.queuedBytes+len(b) > maxQueuedBytes {
		return false, nil
	}
	due := time.Now().Add(delay)
	if due.Before(last.due) {
		due = last.due // preserve packet order when the latency decreases
	}
	e.push(delayedPacket{
		sendTime:   sendTime{due: due},
		to:         addr,
		destKey:    key,
		destRegion: route.to,
		data:       e.net.copyToPooledBuffer(b),
	})
	return false, nil
}

// push adds a packet and wakes run if it is the first one due. The caller holds mu.
func (e *delayedSocket) push(p delayedPacket) {
	e.seq++
	p.seq = e.seq
	e.lastSendByDest[p.destKey] = p.sendTime
	e.queuedBytes += len(*p.data)
	heap.Push(&e.queue, p)
	if e.queue[0].seq == p.seq {
		e.wakeSender()
	}
}

func (e *delayedSocket) wakeSender() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// run sends packets when they are due, until the socket is closed.
func (e *delayedSocket) run() {
	defer close(e.done)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		p, wait, closed := e.popDue(time.Now())
		switch {
		case p.data != nil:
			e.deliver(p)
			continue
		case closed:
			return
		case wait > 0:
			timer.Reset(wait)
		default:
			timer.Stop()
		}
		select {
		case <-e.wake:
		case <-timer.C:
		}
	}
}

// popDue pops the first packet if it is due or the socket is closed. Otherwise p.data is nil and wait is the time until
// the next packet is due, or 0 if the queue is empty.
func (e *delayedSocket) popDue(now time.Time) (p delayedPacket, wait time.Duration, closed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.queue) == 0 {
		return delayedPacket{}, 0, e.closed
	}
	if wait := e.queue[0].due.Sub(now); wait > 0 && !e.closed {
		return delayedPacket{}, wait, false
	}
	p = heap.Pop(&e.queue).(delayedPacket)
	e.queuedBytes -= len(*p.data)
	return p, 0, e.closed
}

// deliver writes a packet to the socket. Like a real network, it does not report errors.
func (e *delayedSocket) deliver(p delayedPacket) {
	if e.net.isReachable(e.region, p.destRegion) {
		_, _ = e.PacketConn.WriteTo(*p.data, p.to)
	}
	e.net.buffers.Put(p.data)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lastSendByDest[p.destKey].seq == p.seq {
		delete(e.lastSendByDest, p.destKey)
	}
}

// Close flushes the queued packets, stops the goroutine and closes the socket.
func (e *delayedSocket) Close() error {
	e.mu.Lock()
	first := !e.closed
	e.closed = true
	e.mu.Unlock()
	if first {
		e.net.unregister(e)
		e.wakeSender()
	}
	<-e.done
	return e.PacketConn.Close()
}

// SetReadBuffer sets the socket's receive buffer, if it has such a setting.
func (e *delayedSocket) SetReadBuffer(bytes int) error {
	c, ok := e.PacketConn.(interface{ SetReadBuffer(int) error })
	if !ok {
		return errors.ErrUnsupported
	}
	return c.SetReadBuffer(bytes)
}

// SetWriteBuffer sets the socket's send buffer, if it has such a setting.
func (e *delayedSocket) SetWriteBuffer(bytes int) error {
	c, ok := e.PacketConn.(interface{ SetWriteBuffer(int) error })
	if !ok {
		return errors.ErrUnsupported
	}
	return c.SetWriteBuffer(bytes)
}

// copyToPooledBuffer copies b into a buffer of the pool.
func (n *Network) copyToPooledBuffer(b []byte) *[]byte {
	buf := n.buffers.Get().(*[]byte)
	*buf = append((*buf)[:0], b...)
	return buf
}
