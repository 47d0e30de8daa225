package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	packetQueueLength = 1024                  // packets buffered for memberlist; overflow is dropped
	maxPacketBytes    = 64 << 10              // size of the largest datagram
	maxInboundStreams = 64                    // maximum number of concurrent inbound streams
	maxDialTimeout    = 3 * time.Second       // allows an intercontinental handshake with one lost packet
	readRetryDelay    = 50 * time.Millisecond // avoids busy-looping on a failing socket
)

// memberlistTransport carries memberlist's packets and streams over the mesh.
type memberlistTransport struct {
	mesh        Mesh
	advertise   netip.AddrPort
	packets     chan *memberlist.Packet // written by readPackets only; never closed
	streams     chan net.Conn           // written by acceptStreams only; never closed
	streamSlots chan struct{}
	cancel      context.CancelFunc
	ctx         context.Context // cancels the readers and dials; memberlist passes no context
	wg          sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*memberlistTransport)(nil)

// newMemberlistTransport starts two reader goroutines, which run until Shutdown.
func newMemberlistTransport(ctx context.Context, mesh Mesh, advertise netip.AddrPort, logger *slog.Logger) *memberlistTransport {
	t := &memberlistTransport{
		mesh:        mesh,
		advertise:   advertise,
		packets:     make(chan *memberlist.Packet, packetQueueLength),
		streams:     make(chan net.Conn),
		streamSlots: make(chan struct{}, maxInboundStreams),
	}
	t.ctx, t.cancel = context.WithCancel(ctx)
	t.wg.Go(func() { t.readPackets(logger) })
	t.wg.Go(func() { t.acceptStreams(logger) })
	return t
}

// FinalAdvertiseAddr returns the address of this node's mesh port, as peers reach it.
func (t *memberlistTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertise.Addr().AsSlice(), int(t.advertise.Port()), nil
}

// WriteTo sends a packet.
func (t *memberlistTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a packet. memberlist attributes a failure to the peer only if it is a *net.OpError of this form.
func (t *memberlistTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	addr, err := netip.ParseAddrPort(to.Addr)
	if err == nil {
		err = t.mesh.WritePacket(b, addr)
	}
	if err != nil {
		return time.Time{}, &net.OpError{Op: "write", Net: "udp", Err: err}
	}
	return time.Now(), nil
}

// PacketCh returns the channel of incoming packets.
func (t *memberlistTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout opens a stream.
func (t *memberlistTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a stream to whichever node of the cluster is at the address.
func (t *memberlistTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	timeout = min(timeout, maxDialTimeout)
	ctx, cancel := context.WithTimeoutCause(t.ctx, timeout, fmt.Errorf("opening a stream timed out after %s", timeout))
	defer cancel()
	addr, err := netip.ParseAddrPort(to.Addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	conn, err := t.mesh.DialStream(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return t.closeOnShutdown(conn, func() {}), nil
}

// closeOnShutdown wraps conn so that it closes when the transport shuts down. Closing the wrapper calls release.
func (t *memberlistTransport) closeOnShutdown(conn net.Conn, release func()) net.Conn {
	stop := context.AfterFunc(t.ctx, func() { conn.Close() })
	return &releaseOnCloseConn{Conn: conn, release: sync.OnceFunc(func() {
		stop()
		release()
	})}
}

// StreamCh returns the channel of incoming streams.
func (t *memberlistTransport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown stops the readers and waits for them to exit.
func (t *memberlistTransport) Shutdown() error {
	t.cancel()
	t.wg.Wait()
	return nil
}

// readPackets moves packets into the queue and drops them when it is full, as networks do.
func (t *memberlistTransport) readPackets(logger *slog.Logger) {
	buf := make([]byte, maxPacketBytes)
	for t.ctx.Err() == nil {
		n, from, err := t.mesh.ReadPacket(t.ctx, buf)
		if err != nil {
			t.backOffAfterError(logger, err)
			continue
		}
		p := &memberlist.Packet{
			Buf:       append([]byte(nil), buf[:n]...),
			From:      net.UDPAddrFromAddrPort(from),
			Timestamp: time.Now(),
		}
		select {
		case t.packets <- p:
		default:
		}
	}
}

func (t *memberlistTransport) acceptStreams(logger *slog.Logger) {
	for t.ctx.Err() == nil {
		conn, err := t.mesh.AcceptStream(t.ctx)
		if err != nil {
			t.backOffAfterError(logger, err)
			continue
		}
		select {
		case t.streamSlots <- struct{}{}:
			conn = t.closeOnShutdown(conn, func() { <-t.streamSlots })
		default:
			conn.Close()
			continue
		}
		select {
		case t.streams <- conn:
		case <-t.ctx.Done():
			conn.Close()
		}
	}
}

// backOffAfterError logs a read error and sleeps briefly to avoid a busy loop.
func (t *memberlistTransport) backOffAfterError(logger *slog.Logger, err error) {
	if t.ctx.Err() != nil {
		return
	}
	logger.Debug("failed to read membership traffic from the mesh port", "err", err)
	timer := time.NewTimer(readRetryDelay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.ctx.Done():
	}
}

// releaseOnCloseConn is a connection that calls release when it is closed.
type releaseOnCloseConn struct {
	net.Conn
	release func()
}

// Close closes the connection.
func (c *releaseOnCloseConn) Close() error {
	c.release()
	return c.Conn.Close()
}
