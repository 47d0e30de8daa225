package peerlink

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

// wan is a simulated network, in fake time, with a delay and a state for each direction of each path.
type wan struct {
	t    *testing.T
	mesh *mesh

	mu      sync.Mutex // guards the rest
	hosts   map[perigee.NodeID]*wanHost
	byAddr  map[netip.AddrPort]*wanHost
	delays  map[[2]perigee.NodeID]time.Duration
	broken  map[[2]perigee.NodeID]bool
	members map[perigee.NodeID]bool // what Config.Members reports
	runs    map[string]int          // by request path
	sent    time.Duration           // one nanosecond per packet

	drop func(from perigee.NodeID, size int) bool // decides which packets are lost; may be nil
}

type wanHost struct {
	id       perigee.NodeID
	addr     netip.AddrPort
	identity *identity.Node
	sockets  []*wanSocket // the last one belongs to the serving process
	// behindNAT makes the host drop all connections that others open, as if its NAT used another port for each peer.
	behindNAT bool
}

// wanSocket is the socket of one process.
type wanSocket struct {
	*tunnelPacketConn
	wan      *wan
	host     *wanHost
	process  processID
	received chan wanPacket
}

type wanPacket struct {
	data []byte
	from netip.AddrPort
}

// mappedPort is the source port of a host behind NAT. Only replies to it get through.
const mappedPort = 50000

// newWAN returns a network whose paths have a round-trip time of 80 ms.
func newWAN(t *testing.T) *wan {
	return &wan{
		t: t, mesh: newMesh(t), hosts: map[perigee.NodeID]*wanHost{}, byAddr: map[netip.AddrPort]*wanHost{},
		delays: map[[2]perigee.NodeID]time.Duration{}, broken: map[[2]perigee.NodeID]bool{},
		members: map[perigee.NodeID]bool{}, runs: map[string]int{},
	}
}

// locked changes the network.
func (w *wan) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *wan) setRTT(a, b perigee.NodeID, rtt time.Duration) {
	w.locked(func() { w.delays[[2]perigee.NodeID{a, b}], w.delays[[2]perigee.NodeID{b, a}] = rtt/2, rtt/2 })
}

func (w *wan) cutOneWay(from, to perigee.NodeID) {
	w.locked(func() { w.broken[[2]perigee.NodeID{from, to}] = true })
}

func (w *wan) cut(a perigee.NodeID, others ...perigee.NodeID) {
	for _, b := range others {
		w.cutOneWay(a, b)
		w.cutOneWay(b, a)
	}
}

func (w *wan) heal() { w.locked(func() { clear(w.broken) }) }

func (w *wan) declareDead(id perigee.NodeID) { w.locked(func() { w.members[id] = false }) }

// start starts a process of a node. If the node has one already, the new one takes over its socket.
func (w *wan) start(id perigee.NodeID, changes ...func(*Config)) (l *Link, stop func()) {
	w.mu.Lock()
	h := w.hosts[id]
	if h == nil {
		h = &wanHost{id: id, identity: w.mesh.identity(id), addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(len(w.hosts) + 1)}), 7443)}
		w.hosts[id], w.byAddr[h.addr], w.members[id] = h, h, true
	}
	s := &wanSocket{
		&tunnelPacketConn{local: net.UDPAddrFromAddrPort(h.addr), closed: make(chan struct{})},
		w, h, processID{1, 2, h.addr.Addr().As4()[3], byte(len(h.sockets))}, make(chan wanPacket, 4096),
	}
	h.sockets = append(h.sockets, s)
	w.mu.Unlock()
	return w.mesh.node(id, func(c *Config) {
		c.Socket, c.Identity, c.ConnIDPrefix, c.StatelessResetKey = s, h.identity, s.process, &[32]byte{s.process[2]}
		c.MinAcceptTimeout, c.DialTimeout = 0, 1500*time.Millisecond // as in a node
		c.Metrics = NewMetrics(new(testRegistry))
		c.Hops, c.Control = http.HandlerFunc(w.echo), http.HandlerFunc(w.echo)
		c.Members = func() (members map[perigee.NodeID]bool) {
			w.locked(func() { members = maps.Clone(w.members) })
			delete(members, id)
			return members
		}
		c.Down = func(id perigee.NodeID) (down bool) {
			w.locked(func() { running, known := w.members[id]; down = known && !running })
			return down
		}
		for _, change := range changes {
			change(c)
		}
	})
}

func (w *wan) startBehindNAT(id perigee.NodeID) *Link {
	l, _ := w.start(id)
	w.locked(func() { w.hosts[id].behindNAT = true })
	return l
}

// echo counts a request and sends its body back as it arrives.
func (w *wan) echo(rw http.ResponseWriter, r *http.Request) {
	rw.(Responder).Accept(perigee.Load{Slots: 1})
	w.locked(func() { w.runs[r.URL.Path]++ })
	for buf := make([]byte, 32<<10); ; {
		rw.(http.Flusher).Flush()
		n, err := r.Body.Read(buf)
		if _, _ = rw.Write(buf[:n]); err != nil {
			return
		}
	}
}

// post sends a POST with a path of its own, and returns its duration and its relay.
func (w *wan) post(from *Link, to perigee.NodeID) (took time.Duration, relay perigee.NodeID, err error) {
	var path string
	w.locked(func() { path = fmt.Sprint("/", len(w.runs)); w.runs[path] = 0 })
	began := time.Now()
	resp, err := from.RoundTripHop(to, request(w.t, "POST", "http://f"+path, path).WithContext(WithoutAcceptTimeout(w.t.Context())))
	if err != nil {
		return time.Since(began), "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err == nil && string(b) != path {
		err = fmt.Errorf("got %q, want %q", b, path)
	}
	return time.Since(began), from.RelayOf(resp), err
}

// expectPath checks that requests take a relay, or none, and cost one round trip once connected.
func (w *wan) expectPath(from *Link, to, relay perigee.NodeID, rtt time.Duration) {
	w.t.Helper()
	for i := range 2 {
		took, got, err := w.post(from, to)
		if err != nil || (i == 1 && (got != relay || took < rtt || took > rtt+10*time.Millisecond)) {
			w.t.Fatalf("request %d to %s: relay %q, %v, %v; want relay %q and %v", i, to, got, took, err, relay, rtt)
		}
	}
}

// load sends ten requests per second until the returned function is called. That returns when each failed request was
// sent, and checks that no request ran twice.
func (w *wan) load(from *Link, to perigee.NodeID) (stop func() (failed []time.Time)) {
	var (
		wg     sync.WaitGroup
		failed []time.Time
		done   = make(chan struct{})
	)
	wg.Go(func() {
		for {
			wg.Go(func() {
				sent := time.Now()
				if _, _, err := w.post(from, to); err != nil {
					w.t.Logf("request of %s: %v", sent.Format("04:05.0"), err)
					w.locked(func() { failed = append(failed, sent) })
				}
			})
			select {
			case <-time.After(100 * time.Millisecond):
			case <-done:
				return
			}
		}
	})
	return func() []time.Time {
		close(done)
		wg.Wait()
		w.locked(func() {
			for path, n := range w.runs {
				if n > 1 {
					w.t.Errorf("request %s ran %d times", path, n)
				}
			}
		})
		return failed
	}
}

// openEcho starts a request that stays open, and returns a function that checks whether it still works.
func (w *wan) openEcho(from *Link, to perigee.NodeID) (check func() error) {
	w.t.Helper()
	body, upload := io.Pipe()
	w.t.Cleanup(func() { _ = upload.Close() })
	r := request(w.t, "POST", "http://f/open", "")
	r.Body, r.ContentLength = body, -1
	go func() { _, _ = upload.Write([]byte{0}) }()
	resp, err := from.RoundTripHop(to, r)
	if err == nil {
		_, err = io.ReadFull(resp.Body, make([]byte, 1))
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return func() error {
		if _, err := upload.Write([]byte{1}); err != nil {
			return err
		}
		_, err := io.ReadFull(resp.Body, make([]byte, 1))
		return err
	}
}

// WriteTo implements net.PacketConn.
func (s *wanSocket) WriteTo(b []byte, addr net.Addr) (int, error) {
	w, to, from := s.wan, addrPort(addr), s.host.addr
	w.mu.Lock()
	defer w.mu.Unlock()
	h := w.byAddr[netip.AddrPortFrom(to.Addr(), 7443)]
	if h == nil || w.broken[[2]perigee.NodeID{s.host.id, h.id}] || h.behindNAT != (to.Port() == mappedPort) {
		return len(b), nil
	}
	if w.drop != nil && w.drop(s.host.id, len(b)) {
		return len(b), nil
	}
	if s.host.behindNAT {
		from = netip.AddrPortFrom(from.Addr(), mappedPort)
	}
	delay, ok := w.delays[[2]perigee.NodeID{s.host.id, h.id}]
	if !ok {
		delay = oneWay
	}
	receiver := h.sockets[len(h.sockets)-1]
	for _, o := range h.sockets {
		if o.process == destinationProcess(b) && !isClosed(o.closed) {
			receiver = o
		}
	}
	w.sent++ // keeps packets that are sent at the same instant in order
	p := wanPacket{bytes.Clone(b), from}
	time.AfterFunc(delay+w.sent, func() {
		select {
		case receiver.received <- p:
		default:
		}
	})
	return len(b), nil
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// ReadFrom implements net.PacketConn.
func (s *wanSocket) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-s.received:
		return copy(b, p.data), net.UDPAddrFromAddrPort(p.from), nil
	case <-s.closed:
		return 0, nil, net.ErrClosed
	}
}

// Addr returns the socket's address.
func (l *Link) Addr() netip.AddrPort { return addrPort(l.cfg.Socket.LocalAddr()) }
