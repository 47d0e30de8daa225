package peerlink

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/quicvarint"

	"github.com/perigee-edge/perigee"
)

// rawStreamMembership marks a membership protocol stream, the only kind of raw stream.
const rawStreamMembership = 1

// acceptedRawStream is a raw stream that waits for AcceptRaw.
type acceptedRawStream struct {
	conn net.Conn
	peer perigee.NodeClaims
}

// DialRaw opens a byte stream to the cluster node at addr. ctx applies only to opening the stream.
func (l *Link) DialRaw(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	var raw *rawConn
	err := l.withControlConn(ctx, controlPoolKey(addr), func(c *conn) error {
		st, err := c.openStream(ctx, false)
		if err != nil {
			return err
		}
		b, at := beginFrame(nil, frameRawStream)
		b = quicvarint.Append(b, rawStreamMembership)
		endFrame(b, at)
		l.retireIfUnresponsive(c)
		raw = &rawConn{stream: st, conn: c}
		if _, err := raw.stream.Write(b); err != nil {
			_ = raw.Close()
			return err
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("open stream to %s: %w", addr, err)
	}
	return raw, nil
}

// retireIfUnresponsive retires a connection that receives no packets within the accept timeout. The membership protocol
// opens a stream when its packets go unanswered, so the next stream should be able to try another transport.
func (l *Link) retireIfUnresponsive(c *conn) {
	seen := c.packetsReceived()
	time.AfterFunc(acceptTimeout(c, l.cfg.MinAcceptTimeout), func() {
		if c.packetsReceived() == seen {
			c.retire()
		}
	})
}

// AcceptRaw returns the next stream that a node opened with DialRaw, and which node that is.
func (l *Link) AcceptRaw(ctx context.Context) (net.Conn, perigee.NodeClaims, error) {
	select {
	case a := <-l.rawStreams:
		return a.conn, a.peer, nil
	case <-ctx.Done():
		return nil, perigee.NodeClaims{}, context.Cause(ctx)
	case <-l.runCtx.Done():
		return nil, perigee.NodeClaims{}, ErrClosed
	}
}

// serveRaw queues a raw stream for AcceptRaw, or refuses it when the queue is full.
func (l *Link) serveRaw(in *inboundConn, st *quic.Stream, fr frameReader, payload string) {
	c := payloadReader{remaining: payload}
	if kind := c.readVarint(); c.err != nil || kind != rawStreamMembership {
		resetStream(st, ResetProtocol)
		fr.release()
		return
	}
	_ = st.SetReadDeadline(time.Time{}) // never fails
	in.trackStream()                    // counts the stream until rawConn.Close, which outlives the caller
	raw := &rawConn{stream: st, conn: in.conn, frames: fr}
	select {
	case l.rawStreams <- acceptedRawStream{raw, in.claims}:
		l.metrics.rawStreams.Inc()
	default:
		resetStream(st, ResetOverloaded)
		raw.closeOnce.Do(in.closeStream)
	}
}

// rawConn is a raw stream as a net.Conn.
type rawConn struct {
	stream    *quic.Stream
	conn      *conn
	closeOnce sync.Once

	readMu sync.Mutex  // guards frames
	frames frameReader // data buffered with the first frame; released once consumed

	writeMu sync.Mutex // held during a Write, which Close must not overlap
}

// Read implements net.Conn.
func (r *rawConn) Read(p []byte) (int, error) {
	r.readMu.Lock()
	defer r.readMu.Unlock()
	if br := r.frames.br; br != nil {
		if br.Buffered() > 0 {
			return br.Read(p)
		}
		r.frames.release()
	}
	n, err := r.stream.Read(p)
	return n, toStreamError(err)
}

// Write implements net.Conn.
func (r *rawConn) Write(p []byte) (int, error) {
	r.writeMu.Lock()
	defer r.writeMu.Unlock()
	n, err := r.stream.Write(p)
	return n, toStreamError(err)
}

// Close implements net.Conn. Data already written still reaches the peer, unless a Write is in progress.
func (r *rawConn) Close() error {
	r.closeOnce.Do(func() {
		if r.writeMu.TryLock() {
			_ = r.stream.Close() // fails only if the peer reset the stream
			r.writeMu.Unlock()
		} else {
			r.stream.CancelWrite(quic.StreamErrorCode(ResetCanceled))
		}
		r.stream.CancelRead(quic.StreamErrorCode(ResetNone))
		r.conn.closeStream()
	})
	return nil
}

// LocalAddr implements net.Conn.
func (r *rawConn) LocalAddr() net.Addr { return r.conn.quicConn.LocalAddr() }

// RemoteAddr implements net.Conn.
func (r *rawConn) RemoteAddr() net.Addr { return r.conn.quicConn.RemoteAddr() }

// SetDeadline implements net.Conn.
func (r *rawConn) SetDeadline(t time.Time) error { return r.stream.SetDeadline(t) }

// SetReadDeadline implements net.Conn.
func (r *rawConn) SetReadDeadline(t time.Time) error { return r.stream.SetReadDeadline(t) }

// SetWriteDeadline implements net.Conn.
func (r *rawConn) SetWriteDeadline(t time.Time) error { return r.stream.SetWriteDeadline(t) }
