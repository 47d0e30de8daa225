package replica

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/perigee-edge/perigee"
)

// network implements Config.Call in memory. Like a real transport, it keeps each stream in order and never loses a part
// of a stream without failing the call.
type network struct {
	host func(perigee.NodeID) *Host // nil while the node is down

	leaked  atomic.Bool  // see forbid
	carried atomic.Int64 // bytes of all calls

	linkMu  sync.Mutex // guards the fields below
	links   map[[2]perigee.NodeID]link
	sent    map[envelopeKind]int
	calls   map[CallKind]int
	secrets map[perigee.NodeID][]byte
}

// link is one direction between two nodes.
type link struct {
	stalled   bool // nothing arrives until the link is healed
	broken    bool // calls fail
	onlyPings bool // other messages are lost, as if they were stuck in the receiver's queue
	delay     time.Duration
	bulkDelay time.Duration // added for the stream of entries
}

const latency = time.Millisecond

var errUnreachable = errors.New("the node is unreachable")

func (n *network) setLinks(from, to string, l link) {
	n.linkMu.Lock()
	defer n.linkMu.Unlock()
	if n.links == nil {
		n.links = map[[2]perigee.NodeID]link{}
	}
	for _, a := range nodes(from) {
		for _, b := range nodes(to) {
			n.links[[2]perigee.NodeID{a, b}] = l
		}
	}
}

// isolate sets the links between some nodes and all others, in both directions.
func (n *network) isolate(names string, l link) {
	n.setLinks(names, without(allNodes, names), l)
	n.setLinks(without(allNodes, names), names, l)
}

func (n *network) heal() { n.setLinks(allNodes, allNodes, link{}) }

func (n *network) link(from, to perigee.NodeID) link {
	n.linkMu.Lock()
	defer n.linkMu.Unlock()
	return n.links[[2]perigee.NodeID{from, to}]
}

// forbid sets leaked as soon as a message or a snapshot carries a text to one of some nodes.
func (n *network) forbid(nodes []perigee.NodeID, text string) {
	n.linkMu.Lock()
	defer n.linkMu.Unlock()
	n.secrets = map[perigee.NodeID][]byte{}
	for _, node := range nodes {
		n.secrets[node] = []byte(text)
	}
}

func (n *network) inspect(to perigee.NodeID, body io.Reader) io.Reader {
	return io.TeeReader(body, writerFunc(func(p []byte) (int, error) {
		n.carried.Add(int64(len(p)))
		n.linkMu.Lock()
		defer n.linkMu.Unlock()
		if secret := n.secrets[to]; secret != nil && bytes.Contains(p, secret) {
			n.leaked.Store(true)
		}
		return len(p), nil
	}))
}

// traffic returns the numbers of messages and calls since it was last called.
func (n *network) traffic() (sent map[envelopeKind]int, calls map[CallKind]int) {
	n.linkMu.Lock()
	defer n.linkMu.Unlock()
	sent, calls = n.sent, n.calls
	n.sent, n.calls = map[envelopeKind]int{}, map[CallKind]int{}
	return sent, calls
}

func count[K comparable](n *network, counters *map[K]int, key K) {
	n.linkMu.Lock()
	defer n.linkMu.Unlock()
	if *counters != nil {
		(*counters)[key]++
	}
}

// cross waits until something that was sent at a given time has arrived.
func (n *network) cross(ctx context.Context, from, to perigee.NodeID, sent time.Time) error {
	for {
		l := n.link(from, to)
		wait := time.Until(sent.Add(latency + l.delay))
		switch {
		case l.broken:
			return errUnreachable
		case l.stalled:
			wait = 200 * time.Millisecond
		case wait <= 0:
			return ctx.Err()
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (n *network) caller(from perigee.NodeID) func(context.Context, perigee.NodeID, CallKind, string, io.Reader) ([]byte, error) {
	return func(ctx context.Context, to perigee.NodeID, kind CallKind, name string, body io.Reader) ([]byte, error) {
		count(n, &n.calls, kind)
		h, body := n.host(to), n.inspect(to, body)
		if h == nil {
			return nil, errUnreachable
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(h.ctx, cancel)()
		if kind == CallMessages {
			return h.Serve(ctx, from, kind, name, n.carry(ctx, from, to, body))
		}
		if err := n.cross(ctx, from, to, time.Now()); err != nil {
			return nil, err
		}
		response, err := h.Serve(ctx, from, kind, name, body)
		return response, errors.Join(err, n.cross(ctx, to, from, time.Now()))
	}
}

// carry returns a stream of messages as the receiver sees it.
func (n *network) carry(ctx context.Context, from, to perigee.NodeID, body io.Reader) io.Reader {
	type packet struct {
		data []byte
		sent time.Time
		err  error
	}
	packets := make(chan packet, 64)
	go func() {
		for in := bufio.NewReader(body); ctx.Err() == nil; {
			e, err := readEnvelope(in)
			count(n, &n.sent, e.kind)
			if err == nil && e.kind != kindPing && n.link(from, to).onlyPings {
				continue
			}
			sent, m := time.Now(), &pb.Message{}
			if e.kind == kindRaft && proto.Unmarshal(e.payload, m) == nil && m.GetType() == pb.MsgApp {
				sent = sent.Add(n.link(from, to).bulkDelay)
			}
			select {
			case packets <- packet{e.appendTo(nil), sent, err}:
			case <-ctx.Done():
			}
			if err != nil {
				return
			}
		}
	}()
	var unread []byte
	return readerFunc(func(p []byte) (int, error) {
		if len(unread) == 0 {
			select {
			case next := <-packets:
				if next.err != nil {
					return 0, next.err
				}
				if err := n.cross(ctx, from, to, next.sent); err != nil {
					return 0, err
				}
				unread = next.data
			case <-ctx.Done():
				return 0, ctx.Err()
			}
		}
		size := copy(p, unread)
		unread = unread[size:]
		return size, nil
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
