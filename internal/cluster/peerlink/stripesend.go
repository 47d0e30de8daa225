package peerlink

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/perigee-edge/perigee"
)

// At 0.5 % loss, one connection needs about ten round trips for a photo of 300 KB. An upload pays that twice: on its way to
// the primary, and from there to a replica. On a lossy path, a stream therefore spreads such a burst over stripes, which are
// lanes that all streams to the peer share. Each write becomes a piece on one stripe, and the stream itself carries only
// the frames that name the pieces in order. The receiving side is in stripereceive.go.

const (
	stripesPerPeer = 16 // together they carry about 500 KB in a round trip

	// A shorter burst gains too little to be worth the handshakes. A longer one continues on one connection, so that a
	// large transfer takes no more than its share of the path. See carriesWrites for the exception.
	minBurstBytes = 64 << 10
	maxBurstBytes = 1 << 20

	minPieceBytes = 4 << 10
	maxPieceBytes = 2 * bufferSize

	// wideWindow is the congestion window from which a connection is about as fast as the stripes.
	wideWindow = 256 << 10

	stripeTimeout     = time.Minute // closes an unused stripe
	stripeAskInterval = time.Second

	// A rate limiter or a short queue drops much of a burst without any delay that would warn of it. Stripes gain nothing
	// there, so a peer does without them for overrunPause after one has lost minOverrunPackets and a fifth of all it sent.
	overrunPause      = time.Minute
	minOverrunPackets = 6
)

// burst is a stream's current run of large writes, which a pause of one round trip ends. It belongs to the writer.
type burst struct {
	bytes   int64
	last    time.Time // when the last large write returned
	striped bool      // that write became a piece
}

// writeStriped sends p if it is part of a striped burst. Otherwise it returns false, and the caller must send p.
func (s *stream) writeStriped(p []byte, now time.Time) (sent bool, err error) {
	b := &s.send.burst
	if b.bytes > 0 && now.Sub(b.last) > s.conn.rtt() {
		*b = burst{}
	}
	if len(p) < minPieceBytes || len(p) > maxPieceBytes {
		return false, nil
	}

	b.bytes += int64(len(p))
	b.striped = false
	if !s.suitsStripes() || !s.isHeldBackByLoss() {
		return false, nil
	}

	l := s.conn.lanes.link
	peer, known := s.conn.peerProcess()
	if !known {
		l.sendPing(s.conn, datagramPing, 0) // the pong names the process
		return false, nil
	}

	var frames []byte
	if max(b.bytes, s.send.declared) > minBurstBytes && l.outStripes.shouldAsk(peer, now) && !l.isCrowded(protoLane) {
		frames = appendIntegerFrame(frames, frameBurst)
	}
	if stripe := l.outStripes.reserve(peer, len(p), now); stripe != nil {
		if id, ok := s.sendPiece(stripe, p); ok {
			frames = appendIntegerFrame(frames, framePiece, stripe.number, uint64(id), uint64(len(p)))
			b.striped = true
			s.send.pieceBytes += int64(len(p))
		}
	}

	if frames != nil {
		_, err = s.write(frames)
	}
	return b.striped, err
}

// suitsStripes reports whether the stream and its current burst may use stripes.
func (s *stream) suitsStripes() bool {
	c, p := s.conn, &s.send
	switch {
	case c.lanes == nil, p.isPadding:
		return false
	case p.written == 0 && !c.outbound: // the requester takes the first byte as a sign that the reply has arrived
		return false
	case p.declared > 0 && p.declared <= minBurstBytes:
		return false
	case max(p.declared, s.unreadPieceBytes.Load()) > maxBurstBytes:
		return false
	case p.burst.bytes > maxBurstBytes && !s.carriesWrites():
		return false
	}

	// A tunnel or a leg has a congestion window of its own, which all stripes would share.
	return c.answersDirectPings && tunnelOf(c.quicConn) == nil
}

// carriesWrites reports whether this side sends a control request of unknown length, as replication does. Such a stream
// holds many writes, each with a timeout. If a backlog confined it to one connection, it would fall further behind, and
// never have the pause that ends a burst.
func (s *stream) carriesWrites() bool {
	return s.conn.proto == protoControl && s.conn.outbound && s.send.declared == 0
}

// isHeldBackByLoss reports whether the stream's connection has a small window because the path loses packets. If a queue
// has built up, the path is full, and more connections would only cause more loss.
func (s *stream) isHeldBackByLoss() bool {
	carrier := s.conn
	if s.send.lane != nil {
		carrier = s.send.lane.conn
	}

	stats := carrier.quicConn.ConnectionStats()
	narrow := stats.MinRTT >= minRTTForReplacement && stats.CongestionWindow < wideWindow
	queued := stats.SmoothedRTT > stats.MinRTT*5/4
	return narrow && !queued && s.conn.lanes.link.quality.isLossy(s.conn.claims.ID)
}

// sendPiece queues p on a reserved stripe without blocking, and releases the stripe once the piece is read or abandoned.
// It fails if unread pieces have filled the stripe's receive window.
func (s *stream) sendPiece(stripe *sendStripe, p []byte) (_ quic.StreamID, ok bool) {
	stripes := &s.conn.lanes.link.outStripes
	out, err := stripe.quicConn.OpenUniStream()
	if err != nil {
		stripes.release(stripe)
		return 0, false
	}

	// As after a move, the stream stays open until the receiver stops it. A reset discards a piece that was never claimed.
	reset := func() { out.CancelWrite(s.resetCode()) }
	size := int64(len(p))
	s.unreadPieceBytes.Add(size)
	s.conn.lanes.register(s)
	stop := context.AfterFunc(s.Context(), reset)
	context.AfterFunc(out.Context(), func() {
		stop()
		reset() // quic-go keeps a stopped stream until this side has ended it too
		s.unreadPieceBytes.Add(-size)
		stripes.release(stripe)
	})

	if err := out.TryWriteAll(p); err != nil {
		reset()
		return 0, false
	}
	return out.StreamID(), true
}

// nodeProcess names one process of a node. A piece must reach the same process as its stream, also during an upgrade.
type nodeProcess struct {
	node    perigee.NodeID
	process processID
}

// sendStripes has the stripes on which a Link sends. Its zero value is ready, and it is safe for concurrent use.
type sendStripes struct {
	mu     sync.Mutex // guards byPeer and its contents
	byPeer map[nodeProcess]*stripeSet
}

type stripeSet struct {
	open        []*sendStripe
	askedAt     time.Time // when the last burst frame was sent
	pausedUntil time.Time // see overrunPause
}

// sendStripe is a stripe that the peer has opened. Only this side knows whether a piece is on its way, so only this side
// closes it.
type sendStripe struct {
	*conn
	number uint64
	parent *conn // the shared connection that asked for it
	set    *stripeSet

	// These are guarded by sendStripes.mu.
	busyUntil time.Time // estimates when the last piece will have left
	seen      uint64    // packets received before that piece
}

// shouldAsk reports whether the caller should ask the peer for more stripes.
func (ss *sendStripes) shouldAsk(peer nodeProcess, now time.Time) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()

	set := ss.setFor(peer)
	if len(set.open) >= stripesPerPeer || now.Sub(set.askedAt) < stripeAskInterval || now.Before(set.pausedUntil) {
		return false
	}
	set.askedAt = now
	return true
}

// setFor returns a peer's set, creating it if necessary. The caller must hold mu.
func (ss *sendStripes) setFor(peer nodeProcess) *stripeSet {
	if ss.byPeer == nil {
		ss.byPeer = map[nodeProcess]*stripeSet{}
	}
	if ss.byPeer[peer] == nil {
		ss.byPeer[peer] = &stripeSet{}
	}
	return ss.byPeer[peer]
}

// serve offers an inbound stripe to the streams, and returns when it closes.
func (ss *sendStripes) serve(stripe *sendStripe) {
	peer, known := stripe.parent.peerProcess()
	if !known {
		return
	}

	ss.mu.Lock()
	set := ss.setFor(peer)
	stripe.set = set
	set.open = append(set.open, stripe)
	ss.mu.Unlock()

	<-stripe.quicConn.Context().Done()

	ss.mu.Lock()
	defer ss.mu.Unlock()
	set.open = slices.DeleteFunc(set.open, func(o *sendStripe) bool { return o == stripe })
}

// reserve returns the stripe that would send n bytes soonest, or nil if none can begin within a round trip. The caller must
// release it.
func (ss *sendStripes) reserve(peer nodeProcess, n int, now time.Time) (best *sendStripe) {
	ss.mu.Lock()
	defer ss.mu.Unlock()

	set := ss.setFor(peer)
	if now.Before(set.pausedUntil) {
		return nil
	}

	var soonest time.Duration
	for _, stripe := range set.open {
		stats, rtt := stripe.quicConn.ConnectionStats(), stripe.parent.rtt()
		wait := stripe.busyUntil.Sub(now)
		silent := wait < -2*rtt && stats.PacketsReceived == stripe.seen
		if wait > rtt || silent || !stripe.isUsable() {
			continue
		}

		done := max(wait, 0) + rtt*time.Duration(n)/time.Duration(stats.CongestionWindow)
		if best == nil || done < soonest {
			best, soonest = stripe, done
		}
	}

	if best != nil {
		best.busyUntil, best.seen = now.Add(soonest), best.packetsReceived()
		best.trackStream()
	}
	return best
}

// isUsable reports whether the stripe may take new pieces. Nobody pings it, so its parent vouches for the path.
func (s *sendStripe) isUsable() bool { return s.alive() && s.parent.alive() }

// release ends a piece's use of a stripe. Pieces are too short to make a window grow again, so a stripe that has lost half
// of its window is closed, and the next burst asks for another.
func (ss *sendStripes) release(stripe *sendStripe) {
	ss.mu.Lock()
	defer ss.mu.Unlock()

	stats := stripe.quicConn.ConnectionStats()
	overrun := stats.PacketsLost >= max(minOverrunPackets, stats.PacketsSent/5)
	if overrun {
		stripe.set.pausedUntil = time.Now().Add(overrunPause)
	}

	stripe.closeStream()
	if overrun || stats.CongestionWindow <= initialWindow/2 {
		stripe.closeIfEmpty()
	}
}

// closeIfEmpty closes a stripe that has no unread pieces. The caller must hold sendStripes.mu.
func (s *sendStripe) closeIfEmpty() {
	if s.streams.Load() == 0 && !s.retired.Swap(true) {
		go s.close(closeCodeUnused, reasonUnused)
	}
}

// closeIdle closes the stripes that are no longer used, and forgets the peers that have none.
func (ss *sendStripes) closeIdle(now time.Time) {
	ss.mu.Lock()
	defer ss.mu.Unlock()

	for peer, set := range ss.byPeer {
		for _, stripe := range set.open {
			if !stripe.isUsable() || stripe.idleDuration(now) >= stripeTimeout {
				stripe.closeIfEmpty()
			}
		}
		if len(set.open) == 0 && now.After(set.pausedUntil) {
			delete(ss.byPeer, peer)
		}
	}
}
