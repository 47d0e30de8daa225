package peerlink

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/perigee-edge/perigee"
)

const (
	tunnelQueueLength  = 512                    // send queue length in packets; excess packets are dropped
	tunnelFlushTimeout = 200 * time.Millisecond // timeout for flushing the queue on close

	tunnelBufferSize = 16 << 10 // one TLS record
)

// tunnel carries QUIC and membership packets over TLS and TCP where UDP is blocked. It is also the net.Addr of its
// packets, which pins each QUIC connection to one tunnel. Either side may dial QUIC connections through it.
//
// Each packet is prefixed with a 2-byte big-endian length. A length of 0 means that the sender's process is being
// replaced and new traffic must use another tunnel.
type tunnel struct {
	conn       *tls.Conn
	packetConn *tunnelPacketConn // receives incoming packets
	outbound   bool
	proto      protocol           // negotiated by the TLS handshake; may also be join or admin
	claims     perigee.NodeClaims // the peer's identity; zero for joining nodes and admin clients
	remote     netip.AddrPort
	openedAt   time.Time

	sendQueue           chan *packetBuffer // outgoing packets; never closed
	lastActivity        atomic.Int64       // time of the last packet in either direction, in Unix nanoseconds
	retired             atomic.Bool        // not used for new connections
	usedAsOutboundRoute atomic.Bool        // recorded as the route to the node that opened the tunnel
	closeOnce           sync.Once
	done                chan struct{} // closed when the tunnel closes

	lanesMu  sync.Mutex // guards forLanes; held while that is dialed
	forLanes *tunnel    // see Link.laneTunnel
}

// packetBuffer holds a packet and its length prefix.
type packetBuffer struct {
	b            [2 + MaxPacket]byte
	n            int // bytes in b
	sourceTunnel *tunnel
}

var packetPool = sync.Pool{New: func() any { return new(packetBuffer) }}

// Network implements net.Addr.
func (t *tunnel) Network() string { return "tcp" }

// String implements net.Addr. It returns the remote address.
func (t *tunnel) String() string { return t.remote.String() }

func newTunnel(in *tunnelPacketConn, conn *tls.Conn, outbound bool) *tunnel {
	t := &tunnel{
		conn:       conn,
		packetConn: in,
		outbound:   outbound,
		remote:     addrPort(conn.RemoteAddr()),
		openedAt:   time.Now(),
		sendQueue:  make(chan *packetBuffer, tunnelQueueLength),
		done:       make(chan struct{}),
	}
	t.lastActivity.Store(t.openedAt.UnixNano())
	return t
}

// openTunnel dials addr over TCP and performs the TLS handshake.
func openTunnel(ctx context.Context, in *tunnelPacketConn, addr netip.AddrPort, conf *tls.Config) (*tunnel, error) {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		return nil, err
	}
	conn := tls.Client(raw, tunnelTLSConfig(conf))
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return newTunnel(in, conn, true), nil
}

// tunnelTLSConfig returns a copy of conf without dynamic record sizing, since tunnels do not benefit from small initial
// records.
func tunnelTLSConfig(conf *tls.Config) *tls.Config {
	conf = conf.Clone()
	conf.DynamicRecordSizingDisabled = true
	return conf
}

func (t *tunnel) alive() bool {
	select {
	case <-t.done:
		return false
	default:
		return !t.retired.Load()
	}
}

// run carries packets until close, or until the connection fails.
func (t *tunnel) run() {
	var wg sync.WaitGroup
	wg.Go(t.writeLoop)
	t.readLoop()
	wg.Wait()
}

// close closes the tunnel, allowing up to tunnelFlushTimeout to send queued packets.
func (t *tunnel) close() { t.closeOnce.Do(func() { close(t.done) }) }

// send queues a copy of a packet.
func (t *tunnel) send(b []byte) {
	p := packetPool.Get().(*packetBuffer)
	binary.BigEndian.PutUint16(p.b[:], uint16(len(b)))
	p.n = 2 + copy(p.b[2:], b)
	select {
	case t.sendQueue <- p:
	default:
		packetPool.Put(p)
		t.packetConn.onDrop()
	}
}

// writeLoop sends queued packets, batching them into TLS records.
func (t *tunnel) writeLoop() {
	defer t.conn.Close()
	defer t.close()
	w := bufio.NewWriterSize(t.conn, tunnelBufferSize)
	for {
		var p *packetBuffer
		select {
		case p = <-t.sendQueue:
			_ = t.conn.SetWriteDeadline(time.Now().Add(t.packetConn.writeTimeout)) // Write reports any failure
		case <-t.done:
			_ = t.conn.SetWriteDeadline(time.Now().Add(tunnelFlushTimeout))
			for t.writePacket(w, p) == nil {
				select {
				case p = <-t.sendQueue:
					continue
				default:
				}
				_ = w.Flush() // best effort while closing
				return
			}
			return
		}
		for more := true; more; {
			if t.writePacket(w, p) != nil {
				return
			}
			select {
			case p = <-t.sendQueue:
			default:
				more = false
			}
		}
		if w.Flush() != nil {
			return
		}
		t.lastActivity.Store(time.Now().UnixNano())
	}
}

func (t *tunnel) writePacket(w *bufio.Writer, p *packetBuffer) error {
	if p == nil {
		return nil
	}
	_, err := w.Write(p.b[:p.n])
	packetPool.Put(p)
	return err
}

// readLoop delivers incoming packets. It drops non-QUIC packets from joining nodes and admin clients, which are not
// cluster members.
func (t *tunnel) readLoop() {
	defer t.close()
	r := bufio.NewReaderSize(t.conn, tunnelBufferSize)
	for {
		p := packetPool.Get().(*packetBuffer)
		err := p.read(r)
		switch {
		case err != nil:
			return
		case p.n == 0:
			t.retired.Store(true)
		case p.b[0]&0xc0 == 0 && !t.betweenNodes():
		default:
			t.lastActivity.Store(time.Now().UnixNano())
			p.sourceTunnel = t
			if t.packetConn.enqueue(p) {
				continue
			}
			return
		}
		packetPool.Put(p)
	}
}

// read reads one packet to the beginning of the buffer.
func (p *packetBuffer) read(r io.Reader) error {
	if _, err := io.ReadFull(r, p.b[:2]); err != nil {
		return err
	}
	if p.n = int(binary.BigEndian.Uint16(p.b[:])); p.n > MaxPacket {
		return errors.New("packet is too long")
	}
	_, err := io.ReadFull(r, p.b[:p.n])
	return err
}

func (t *tunnel) betweenNodes() bool { return t.proto.betweenNodes() }

// tunnelPacketConn is a net.PacketConn that multiplexes all tunnels, using *tunnel values as addresses. The QUIC
// transport is its only reader.
type tunnelPacketConn struct {
	local        net.Addr
	writeTimeout time.Duration
	onDrop       func()             // called when a full queue drops a packet
	incoming     chan *packetBuffer // packets received from all tunnels; never closed
	once         sync.Once
	closed       chan struct{}
}

func newTunnelPacketConn(local net.Addr, writeTimeout time.Duration, dropped func()) *tunnelPacketConn {
	return &tunnelPacketConn{
		local:        local,
		writeTimeout: writeTimeout,
		onDrop:       dropped,
		incoming:     make(chan *packetBuffer, tunnelQueueLength),
		closed:       make(chan struct{}),
	}
}

// enqueue queues an incoming packet, blocking to apply backpressure. It returns false if the socket is closed.
func (s *tunnelPacketConn) enqueue(p *packetBuffer) bool {
	select {
	case s.incoming <- p:
		return true
	case <-s.closed:
		return false
	}
}

// ReadFrom implements net.PacketConn.
func (s *tunnelPacketConn) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-s.incoming:
		n, t := copy(b, p.b[:p.n]), p.sourceTunnel
		p.sourceTunnel = nil
		packetPool.Put(p)
		return n, t, nil
	case <-s.closed:
		return 0, nil, net.ErrClosed
	}
}

// WriteTo implements net.PacketConn.
func (s *tunnelPacketConn) WriteTo(b []byte, to net.Addr) (int, error) {
	t, ok := to.(*tunnel)
	if !ok || len(b) > MaxPacket {
		return 0, errors.New("packet is too large or not addressed to a TCP tunnel")
	}
	t.send(b)
	return len(b), nil
}

// Close implements net.PacketConn.
func (s *tunnelPacketConn) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

// SetReadDeadline implements net.PacketConn. The transport sets a deadline only to shut down, so this closes the
// socket.
func (s *tunnelPacketConn) SetReadDeadline(t time.Time) error {
	if !t.IsZero() {
		return s.Close()
	}
	return nil
}

// LocalAddr implements net.PacketConn.
func (s *tunnelPacketConn) LocalAddr() net.Addr { return s.local }

// SetDeadline implements net.PacketConn.
func (s *tunnelPacketConn) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }

// SetWriteDeadline implements net.PacketConn. Writes never wait.
func (*tunnelPacketConn) SetWriteDeadline(time.Time) error { return nil }

// SetReadBuffer tells the transport that there is no buffer to enlarge.
func (*tunnelPacketConn) SetReadBuffer(int) error { return nil }

// SetWriteBuffer is like SetReadBuffer.
func (*tunnelPacketConn) SetWriteBuffer(int) error { return nil }
