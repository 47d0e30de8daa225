package peerlink

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// A new connection sends about 40 KB in its first round trip, and quic-go has no setting for that. It keeps a congestion window
// that has grown, so some padding takes a connection and its first lanes through slow start before a client has to wait for it.

const (
	primeBytes   = 1 << 20 // in each direction; most of it travels on a lane
	primeTimeout = 15 * time.Second

	// A link that flaps or loses packets is primed primeBurst times, and then once in each primeInterval.
	primeBurst    = 8
	primeInterval = time.Hour
	// maxInboundPrimed limits the primed connections that peers keep to a node. Together they get the padding of as many links.
	maxInboundPrimed = 16
)

// KeepPrimed keeps a connection to a node open and past slow start, until ctx ends. That is the connection
// of RoundTripHop if forHops is set, and otherwise that of Control. It pauses while the nodes have no connection of any kind.
func (l *Link) KeepPrimed(ctx context.Context, id perigee.NodeID, forHops bool) {
	key := poolKey{proto: protoControl, node: id}
	if forHops {
		key.proto = protoPeer
	}

	attempts := rate.NewLimiter(rate.Every(primeInterval), primeBurst)
	var c *conn
	for pause := time.Duration(0); backoff.Sleep(ctx, pause); pause = 5 * time.Second {
		if attempts.Tokens() < 1 || !l.Connected(id) {
			continue
		}
		if c != nil && c.primed.Load() && c.quicConn.ConnectionStats().CongestionWindow < 2*initialWindow {
			c.retired.Store(true) // each lost ping shrinks the window, and slow start does not return
		}
		if c == nil || !c.alive() {
			c, _ = l.getConn(ctx, l.poolFor(key)) // the next pass tries again
		}
		isCold := c != nil && !c.relayed && !c.lanes.hasPrimedLanes()
		if isCold && attempts.Allow() {
			if err := prime(ctx, c); err != nil {
				l.log.Debug("failed to prime a connection", "peer", string(id), "err", err)
			}
		}
	}
}

// hasPrimedLanes is false once a lane has closed, as it does after a loss or when its memory is needed.
func (ls *laneSet) hasPrimedLanes() bool {
	out, in := ls.primedOut.Load(), ls.primedIn.Load()
	return out != nil && out.alive() && in != nil && in.alive()
}

func prime(ctx context.Context, c *conn) error {
	ctx, cancel := context.WithTimeout(ctx, primeTimeout)
	defer cancel()
	opened, err := c.openStream(ctx, false)
	if err != nil {
		return err
	}
	defer c.closeStream()
	st := &stream{Stream: opened, conn: c}
	defer context.AfterFunc(ctx, func() { resetStream(st, ResetCanceled) })()
	frames := newFrameReader(st)
	defer frames.release()

	// The peer sends first, so that it receives no padding if it refuses.
	if err = st.writeFrame(framePrime); err == nil {
		_, err = frames.br.Peek(1)
	}
	if err != nil {
		resetStream(st, ResetCanceled)
		if st.StreamID() == 0 { // nothing else has needed the connection
			c.retired.Store(true)
		}
		return err
	}
	return exchangePadding(st, &frames)
}

// admitPriming reports whether a peer may prime an inbound connection now.
func (l *Link) admitPriming(c *conn) bool {
	c.primed.Store(true) // concurrent calls count each other
	primed := slices.DeleteFunc(l.conns.snapshot(), func(o *conn) bool { return o.outbound || !o.primed.Load() })
	c.primed.Store(len(primed) <= maxInboundPrimed && l.inboundPrimings.Allow())
	return c.primed.Load()
}

// exchangePadding sends the padding, and meanwhile discards that of the peer.
func exchangePadding(st *stream, frames *frameReader) error {
	st.conn.primed.Store(true)
	_ = st.SetDeadline(time.Now().Add(primeTimeout)) // never fails
	received := make(chan error, 1)
	go func() { received <- discardPadding(frames) }()
	err := errors.Join(sendPadding(st), <-received)
	if err != nil {
		resetStream(st, ResetCanceled)
	}
	st.conn.lanes.primedIn.Store(st.inLane)
	return err
}

func sendPadding(st *stream) error {
	frame, at := beginFrame(nil, frameData)
	frame = append(frame, make([]byte, maxDataFrameBytes)...)
	endFrame(frame, at)
	st.send.declared, st.send.isPadding = primeBytes, true
	for range primeBytes / maxDataFrameBytes {
		if _, err := st.Write(frame); err != nil {
			return err
		}
	}
	st.conn.lanes.primedOut.Store(st.ownLane())
	return st.Close()
}

func discardPadding(frames *frameReader) error {
	for {
		t, size, err := frames.nextFrame()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case t != frameData || size > maxDataFrameBytes:
			return newFormatError("frame type %#02x of %d bytes is not padding", byte(t), size)
		}
		if _, err := frames.br.Discard(int(size)); err != nil {
			return err
		}
	}
}
