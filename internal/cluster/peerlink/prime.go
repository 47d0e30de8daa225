package peerlink

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/perigee-edge/perigee"
)

// A new connection sends about 40 KB in its first round trip, and quic-go has no setting for that. It keeps a congestion window
// that has grown, so some padding takes a connection and its first lanes through slow start before a client has to wait for it.

const (
	primeBytes   = 1 << 20 // in each direction; most of it travels on a lane
	primeTimeout = 15 * time.Second
)

// PrimeHops opens the connection for RoundTripHop to a node with feature.Priming, and takes it through slow start.
func (l *Link) PrimeHops(ctx context.Context, id perigee.NodeID) error {
	return l.prime(ctx, poolKey{proto: protoPeer, node: id})
}

// PrimeControl is like PrimeHops for the connection of Control.
func (l *Link) PrimeControl(ctx context.Context, id perigee.NodeID) error {
	return l.prime(ctx, poolKey{proto: protoControl, node: id})
}

func (l *Link) prime(ctx context.Context, key poolKey) error {
	ctx, cancel := context.WithTimeout(ctx, primeTimeout)
	defer cancel()
	if err := l.waitUntilListening(ctx); err != nil {
		return err
	}
	c, err := l.getConn(ctx, l.poolFor(key))
	if err != nil {
		return err
	}
	if c.relayed || c.lanes == nil || c.lanes.primed.Load() {
		return nil
	}

	opened, err := c.openStream(ctx, false)
	if err != nil {
		return err
	}
	defer c.closeStream()
	st := &stream{Stream: opened, conn: c}
	defer context.AfterFunc(ctx, func() { resetStream(st, ResetCanceled) })()
	if err := st.writeFrame(framePrime); err != nil {
		resetStream(st, ResetCanceled)
		return err
	}
	frames := newFrameReader(st)
	defer frames.release()
	return exchangePadding(st, &frames)
}

// exchangePadding sends the padding, and meanwhile discards that of the peer.
func exchangePadding(st *stream, frames *frameReader) error {
	st.conn.lanes.primed.Store(true)
	_ = st.SetDeadline(time.Now().Add(primeTimeout)) // never fails
	received := make(chan error, 1)
	go func() { received <- discardPadding(frames) }()
	err := errors.Join(sendPadding(st), <-received)
	if err != nil {
		resetStream(st, ResetCanceled)
	}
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
