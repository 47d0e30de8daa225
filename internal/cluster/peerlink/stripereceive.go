package peerlink

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"sync"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/quicvarint"

	"github.com/perigee-edge/perigee"
)

// stripeWindow bounds the unread pieces on one stripe. It is reserved from Config.WindowBudget.
const stripeWindow = 128 << 10

// receiveStripes has the stripes that a Link has opened; see stripesend.go. It is safe for concurrent use.
type receiveStripes struct {
	link *Link

	mu         sync.Mutex // guards the rest
	byNumber   map[uint64]*receiveLane
	owned      map[nodeProcess]int // open or being opened
	lastNumber uint64
}

func newReceiveStripes(l *Link) *receiveStripes {
	return &receiveStripes{link: l, byNumber: map[uint64]*receiveLane{}, owned: map[nodeProcess]int{}}
}

// replenish handles a burst frame. It opens the stripes that the peer of a shared connection lacks, in the background.
func (rs *receiveStripes) replenish(parent *conn) {
	l := rs.link
	peer, known := parent.peerProcess()
	if !known {
		l.sendPing(parent, datagramPing, 0) // the pong names the process, and a later burst asks again
		return
	}

	rs.mu.Lock()
	defer rs.mu.Unlock()

	// Stripes only save time. Half of the budget stays free for the spares that keep a busy link from stalling.
	for rs.owned[peer] < stripesPerPeer && l.spares.Load() < maxSparesPerNode/2 {
		rs.lastNumber++
		number := rs.lastNumber
		started := l.spawnSpare(parent, rs.owned[peer], func() {
			defer rs.forget(peer, number)
			rs.run(parent, number)
		})
		if !started {
			return
		}
		rs.owned[peer]++
	}
}

// run opens a stripe and accepts its pieces until it closes. After a failure, a later burst asks again.
func (rs *receiveStripes) run(parent *conn, number uint64) {
	l := rs.link
	account := l.windows.Open()
	defer account.Close()
	if !account.Grow(stripeWindow) {
		return
	}

	conf := clientQUICConfig(l.cfg.IdleTimeout, l.cfg.KeepAlive)
	conf.MaxIncomingUniStreams = stripeWindow / minPieceBytes
	conf.InitialConnectionReceiveWindow, conf.MaxConnectionReceiveWindow = stripeWindow, stripeWindow
	stripe, err := l.dialLane(parent, conf)
	if err != nil {
		return
	}
	defer l.unregister(stripe.conn)
	defer stripe.close(closeCodeUnused, reasonUnused)

	rs.mu.Lock()
	rs.byNumber[number] = stripe
	rs.mu.Unlock()

	_, _ = stripe.attach(frameStripe, func(b []byte) []byte { // every lane ends with an error
		return quicvarint.Append(appendString(b, parent.sharedID()), number)
	})
}

func (rs *receiveStripes) forget(peer nodeProcess, number uint64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	delete(rs.byNumber, number)
	rs.owned[peer]--
	if rs.owned[peer] == 0 {
		delete(rs.owned, peer)
	}
}

// find returns one of a peer's stripes, or nil.
func (rs *receiveStripes) find(peer perigee.NodeID, number uint64) *receiveLane {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	if stripe := rs.byNumber[number]; stripe != nil && stripe.claims.ID == peer {
		return stripe
	}
	return nil
}

// enterPiece reads the payload of a piece frame, and makes that piece the source of the next frames.
func (r *frameReader) enterPiece(size uint64) error {
	payload, err := r.readPayload(size)
	if err != nil {
		return err
	}
	piece, err := r.stream.readPiece(payload)
	if err != nil {
		return err
	}

	r.outer, r.br = r.br, readerPool.Get().(*bufio.Reader)
	r.br.Reset(bytes.NewReader(piece))
	return nil
}

// leavePiece returns to the frames of the stream itself.
func (r *frameReader) leavePiece() {
	r.br.Reset(nil)
	readerPool.Put(r.br)
	r.br, r.outer = r.outer, nil
}

// readPiece waits for the whole piece that a piece frame names.
func (s *stream) readPiece(payload string) ([]byte, error) {
	p := payloadReader{remaining: payload}
	number, id, size := p.readVarint(), quic.StreamID(p.readVarint()), p.readVarint()
	switch {
	case p.err != nil:
		return nil, p.err
	case s.conn.stripes == nil:
		return nil, newFormatError("piece frame on a connection without stripes")
	case size > maxPieceBytes:
		return nil, newFormatError("piece of %d bytes, the limit is %d", size, maxPieceBytes)
	}

	s.receive.hasPieces = true

	ctx, cancel := s.claimContext()
	defer cancel()
	in, err := s.conn.stripes.find(s.conn.claims.ID, number).claim(ctx, id)
	if err != nil {
		return nil, err
	}

	// Stopping the stream interrupts the read, and afterwards tells the sender that the stripe is free.
	context.AfterFunc(ctx, func() { in.CancelRead(quic.StreamErrorCode(ResetNone)) })
	piece := make([]byte, size)
	_, err = io.ReadFull(in, piece)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return piece, unexpectedEOF(err)
}
