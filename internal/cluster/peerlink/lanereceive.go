package peerlink

import (
	"context"
	"crypto/tls"
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/quicvarint"

	"github.com/perigee-edge/perigee/internal/sys/flow"
)

const (
	laneRetryDelay = 2 * time.Second // pause after a lane could not be opened

	// maxLaneStreams is more than the one stream that a body's own lane carries, because the credit for the previous stream may still
	// be on its way.
	maxLaneStreams = 4
)

// receiveLane is a lane that this side has opened, and whose memory it pays for.
type receiveLane struct {
	*conn
	request *quic.Stream // closing it asks the sender to give the lane up

	common bool // shared by all bodies that have no lane of their own

	mu        sync.Mutex // guards the rest
	unclaimed map[quic.StreamID]*quic.ReceiveStream
	latest    quic.StreamID // the last stream that arrived; noStream before the first
	changed   chan struct{} // closed and replaced when a stream arrives
}

var errWindowBudget = errors.New("the memory for receive windows is used up")

// requestOwn opens a lane for one stream in the background. Unless the lane is known to be needed, it does so only while
// the connection has few of them. Without a lane, the body continues where it is.
func (ls *laneSet) requestOwn(s *stream, needed bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()

	hasEnough := !needed && ls.dialing+len(ls.receiving)-ls.spares >= warmLanes
	if ls.dialing >= warmLanes || hasEnough || time.Now().Before(ls.retryAt) {
		return
	}

	ls.dialing++
	ls.lastNumber++
	number := ls.lastNumber
	s.laneRequested.Store(true)
	ls.link.spawn(func() {
		if !ls.run(number, s.StreamID()) {
			s.laneRequested.Store(false)
		}
	})
}

// requestCommon opens the common lane in the background, unless there is one. Slow bodies that stayed on the shared
// connection would fill its congestion window, and small requests would wait for room.
func (ls *laneSet) requestCommon() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.hasCommon || time.Now().Before(ls.commonRetryAt) {
		return
	}
	ls.hasCommon = true
	ls.lastNumber++
	number := ls.lastNumber
	ls.link.spawn(func() {
		ls.run(number, noStream)
		ls.mu.Lock()
		defer ls.mu.Unlock()
		ls.hasCommon, ls.commonRetryAt = false, time.Now().Add(laneRetryDelay)
	})
}

// run opens a lane and accepts its streams until it closes. It reports whether the lane carried a body.
func (ls *laneSet) run(number uint64, wantedBy quic.StreamID) (used bool) {
	account := ls.link.windows.Open() // the lane's share of the memory for receive windows
	defer account.Close()
	lane, err := ls.dial(wantedBy == noStream, account)
	defer func() {
		if !used {
			ls.link.log.Debug("a lane was not used", "peer", string(ls.parent.claims.ID), "err", err)
			ls.mu.Lock()
			defer ls.mu.Unlock()
			ls.retryAt = time.Now().Add(laneRetryDelay)
		}
	}()

	ls.mu.Lock()
	if wantedBy != noStream {
		ls.dialing--
	}
	if err == nil {
		if ls.receiving == nil {
			ls.receiving = map[uint64]*receiveLane{}
		}
		ls.receiving[number] = lane
	}
	ls.mu.Unlock()
	if err != nil {
		return false
	}

	defer func() {
		lane.close(closeCodeUnused, "unused")
		ls.link.unregister(lane.conn)
		ls.mu.Lock()
		defer ls.mu.Unlock()
		delete(ls.receiving, number)
	}()
	defer lane.closeWith(ls.parent)() // from now on, the lane closes with its parent; the deferred call ends that watch

	// The frame names the parent connection, the lane and the stream that wants it. A varint cannot be negative, so the
	// stream ID is shifted by one: noStream (-1), which stands for a common lane, is sent as 0.
	used, err = lane.attach(frameLane, func(b []byte) []byte {
		return quicvarint.Append(quicvarint.Append(appendString(b, ls.parent.sharedID()), number), uint64(wantedBy+1))
	})
	return used
}

// attach sends the lane's first frame, and accepts streams until the lane closes. It reports whether any arrived.
func (lane *receiveLane) attach(t frameType, fill func([]byte) []byte) (used bool, err error) {
	w := frameWriter{w: lane.request}
	w.writeFrame(t, fill)
	if err := w.flush(); err != nil {
		return false, err
	}

	for {
		st, err := lane.quicConn.AcceptUniStream(context.Background())
		if err != nil {
			return used, err
		}
		used = true
		lane.add(st)
	}
}

// laneConfig returns the QUIC configuration of a lane, or nil if the budget does not cover it. The common lane needs no
// budget, because its streams have the same windows as those that they continue.
func (l *Link) laneConfig(common bool, account *flow.Account) *quic.Config {
	conf := clientQUICConfig(l.cfg.IdleTimeout, l.cfg.KeepAlive)
	if common {
		conf.MaxIncomingUniStreams, conf.MaxStreamReceiveWindow = int64(l.cfg.MaxStreams), streamWindow
		return conf
	}
	if !account.Take(initialLaneWindow) {
		l.reclaimLanes()
		return nil
	}
	conf.MaxIncomingUniStreams = maxLaneStreams
	conf.InitialStreamReceiveWindow = 4 * initialLaneWindow // only a lane that has grown before can use this much
	conf.InitialConnectionReceiveWindow, conf.MaxConnectionReceiveWindow = initialLaneWindow, maxWindow
	if account.Grow(preferredLaneWindow - initialLaneWindow) {
		conf.InitialConnectionReceiveWindow = preferredLaneWindow
	}
	conf.AllowConnectionWindowIncrease = func(_ *quic.Conn, delta uint64) bool {
		if !account.Grow(int64(delta)) {
			l.reclaimLanes()
			return false
		}
		return true
	}
	return conf
}

func (ls *laneSet) dial(common bool, account *flow.Account) (*receiveLane, error) {
	conf := ls.link.laneConfig(common, account)
	if conf == nil {
		return nil, errWindowBudget
	}

	lane, err := ls.link.dialLane(ls.parent, conf)
	if err != nil {
		return nil, err
	}
	lane.common = common
	return lane, nil
}

// dialLane connects to the peer over the same path as a shared connection, which also works through a NAT.
func (l *Link) dialLane(parent *conn, conf *quic.Config) (*receiveLane, error) {
	t := tunnelOf(parent.quicConn)
	if t != nil {
		t = l.laneTunnel(t)
	}
	key := poolKey{proto: protoLane, node: parent.claims.ID}
	c, err := l.dialWith(key, parent.rtt(), func(ctx context.Context, _ netip.AddrPort, tlsConf *tls.Config) (*quic.Conn, error) {
		if t != nil {
			return l.tcpTransport.Dial(ctx, t, tlsConf, tunnelQUICConfig(conf))
		}
		return l.connectBeside(ctx, parent, tlsConf, conf)
	})
	if err != nil {
		return nil, err
	}
	request, err := c.quicConn.OpenStream()
	if err != nil {
		c.close(closeCodeUnused, "unused")
		l.unregister(c)
		return nil, err
	}
	return &receiveLane{
		conn:      c,
		request:   request,
		unclaimed: map[quic.StreamID]*quic.ReceiveStream{},
		latest:    noStream,
		changed:   make(chan struct{}),
	}, nil
}

// laneTunnel returns the tunnel for the lanes of connections in t. It is a second TCP connection, so that large bodies do
// not queue in front of small requests. If the peer accepts none, it is t itself.
func (l *Link) laneTunnel(t *tunnel) *tunnel {
	t.lanesMu.Lock()
	defer t.lanesMu.Unlock()
	if t.forLanes != nil && (t.forLanes == t || t.forLanes.alive()) {
		return t.forLanes
	}
	t.forLanes = t
	if addr, ok := l.cfg.Addr(t.claims.ID); ok {
		ctx, cancel := context.WithTimeout(l.runCtx, l.cfg.DialTimeout)
		defer cancel()
		second, err := openTunnel(ctx, l.tunnelSocket, addr, l.cfg.Identity.PeerClientTLS(ALPNLane, t.claims.ID, l.cfg.Allow))
		if err == nil && l.runTunnel(second) == nil {
			t.forLanes = second
		}
	}
	return t.forLanes
}

// reclaimLanes asks all senders to give up their lanes once these are idle, because the memory is needed. It acts at
// most once per second, and does not block.
func (l *Link) reclaimLanes() {
	l.reclaims.Do(func() {
		l.spawn(func() {
			for _, c := range l.conns.snapshot() {
				if c.lanes != nil {
					c.lanes.reclaim()
				}
			}
		})
	})
}

func (ls *laneSet) reclaim() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, lane := range ls.receiving {
		lane.mu.Lock()
		if !lane.common && lane.latest != noStream { // otherwise the lane frame may not be written yet
			_ = lane.request.Close() // fails only if the lane has closed
		}
		lane.mu.Unlock()
	}
}

// add keeps a new stream until it is claimed, or until the sender resets it because nobody will claim it.
func (lane *receiveLane) add(st *quic.ReceiveStream) {
	lane.mu.Lock()
	close(lane.changed)
	lane.unclaimed[st.StreamID()], lane.latest, lane.changed = st, st.StreamID(), make(chan struct{})
	lane.mu.Unlock()
	st.SetReceiveFinalSizeCallback(func(int64) {
		if st, _, _ := lane.take(st.StreamID()); st != nil {
			go st.CancelRead(quic.StreamErrorCode(ResetCanceled))
		}
	})
}

// take removes an unclaimed stream. If the stream is nil and has not arrived yet, changed signals the next arrival.
func (lane *receiveLane) take(id quic.StreamID) (st *quic.ReceiveStream, arrived bool, changed <-chan struct{}) {
	lane.mu.Lock()
	defer lane.mu.Unlock()
	st = lane.unclaimed[id]
	delete(lane.unclaimed, id)
	return st, id <= lane.latest, lane.changed
}

// find returns the lane that a moved frame names, or nil if it has closed.
func (ls *laneSet) find(number uint64) *receiveLane {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.receiving[number]
}

// claim waits for the stream that a moved or piece frame names. A nil lane stands for one that has closed.
func (lane *receiveLane) claim(ctx context.Context, id quic.StreamID) (*quic.ReceiveStream, error) {
	abandoned := &quic.StreamError{StreamID: id, ErrorCode: quic.StreamErrorCode(ResetCanceled), Remote: true}
	if lane == nil {
		return nil, abandoned
	}

	for {
		st, arrived, changed := lane.take(id)
		switch {
		case st != nil:
			return st, nil
		case arrived:
			return nil, abandoned
		}
		select {
		case <-changed:
		case <-lane.quicConn.Context().Done():
			return nil, context.Cause(lane.quicConn.Context())
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
