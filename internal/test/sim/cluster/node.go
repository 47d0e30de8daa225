package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/record"
)

const (
	syncMean           = 2 * time.Millisecond // mean fsync latency
	maxState           = 64 * perigee.MiB
	connectionLifetime = 5 * time.Minute // lifetime of an idle connection
)

// Node is a simulated machine whose disk survives process crashes.
type Node struct {
	*World
	id     perigee.NodeID
	region perigee.Region
	skew   time.Duration // how far its clock is ahead
	disk   [][]byte      // synced records

	core  *gossip.Core // nil while the node is down
	life  int          // incremented on each crash
	tick  uint64       // ID of the latest scheduled Tick; earlier ones are ignored
	conns map[*Node]time.Time
}

var errNoAnswer = errors.New("call timed out")

// clock returns the node's local time, including skew.
func (n *Node) clock() time.Time { return n.now.Add(n.skew) }

// start starts the node from its synced records.
func (n *Node) start() error {
	core, err := gossip.NewCore(gossip.CoreConfig{
		Self: n.id, Region: n.region, Cluster: n.World.id, Root: n.root, Genesis: n.genesis, Max: maxState, History: n.conf.History,
		CheckManifest: func(*perigee.Manifest) error { return nil },
		Chance:        rand.New(rand.NewPCG(n.chance.Uint64(), 1)),
		Claims: func(id perigee.NodeID) perigee.NodeClaims {
			return perigee.NodeClaims{ID: id, Region: n.byID[id].region}
		},
	})
	if err != nil {
		return fmt.Errorf("start simulated node %s: %w", n.id, err)
	}
	if _, err := core.Load(n.clock(), nil, n.disk); err != nil {
		return fmt.Errorf("start simulated node %s: %w", n.id, err)
	}
	n.core, n.conns = core, map[*Node]time.Time{}
	n.step(gossip.Peers{List: n.others()})
	n.step(gossip.Start{})
	return nil
}

// others returns all other nodes, including stopped ones.
func (n *Node) others() (list []gossip.Peer) {
	for _, m := range n.nodes {
		if m != n {
			list = append(list, gossip.Peer{ID: m.id, Region: m.region})
		}
	}
	return list
}

// kill crashes the node, discarding unsynced records.
func (n *Node) kill() {
	n.core = nil
	n.life++
}

// step gives the core an event and carries out the effects.
func (n *Node) step(e gossip.Event) {
	n.addToTrace(n, e)
	out := n.core.Step(n.clock(), e)
	for _, b := range out.Store {
		n.store(b)
	}
	for _, c := range out.Calls {
		n.call(c)
	}
	for _, r := range out.Replies {
		n.reply(r)
	}
	for _, o := range out.Outcomes {
		if f := n.outcomes[o.Number]; f != nil {
			delete(n.outcomes, o.Number)
			f(o)
		}
	}
	if out.Desired {
		n.stored(n)
	}
	if !out.Wake.IsZero() {
		n.wake(out.Wake)
	}
}

// wake schedules a Tick, replacing the previous one.
func (n *Node) wake(at time.Time) {
	n.tick++
	tick, life := n.tick, n.life
	n.after(max(0, at.Sub(n.clock())), func() {
		if n.life == life && n.tick == tick {
			n.step(gossip.Tick{})
		}
	})
}

// store syncs a batch after a delay, unless the node crashes first.
func (n *Node) store(b gossip.Batch) {
	life := n.life
	n.after(time.Duration(n.chance.ExpFloat64()*float64(syncMean)), func() {
		if n.life == life {
			n.disk = append(n.disk, b.Raws...)
			n.step(gossip.Stored{Number: b.Number})
		}
	})
}

// call carries a message to a peer, and its reply back, or a failure.
func (n *Node) call(c gossip.Call) {
	life, to := n.life, n.byID[c.To.ID]
	n.sent(n, to, c.Message)
	n.after(c.Timeout, func() {
		if n.life == life {
			n.step(gossip.Failed{Number: c.Number, Err: errNoAnswer})
		}
	})
	d := n.oneWayDelay(n, to)
	if n.now.After(n.conns[to].Add(connectionLifetime)) || n.conns[to].IsZero() {
		d += n.handshake(n, to)
	}
	n.conns[to] = n.now
	n.after(d, func() {
		if to.core == nil || n.cut(n, to) {
			return
		}
		n.number++
		n.questions[n.number] = pendingCall{n, life, c.Number, n.now}
		to.step(gossip.Asked{From: n.id, Number: n.number, Message: c.Message})
	})
}

func (n *Node) reply(r gossip.Reply) {
	q := n.questions[r.Number]
	delete(n.questions, r.Number)
	if q.from == nil {
		return
	}
	if r.Message != nil {
		n.sent(n, q.from, r.Message)
	}
	n.after(n.oneWayDelay(n, q.from), func() {
		switch {
		case q.from.life != q.life || n.cut(n, q.from):
		case r.Err != nil:
			q.from.step(gossip.Failed{Number: q.call, Err: r.Err})
		default:
			q.from.step(gossip.Answered{Number: q.call, Message: r.Message})
		}
	})
}

// oneWayDelay returns half a round trip, plus jitter and a retransmission timeout for each loss.
func (w *World) oneWayDelay(from, to *Node) time.Duration {
	rtt := w.rtt(from.region, to.region)
	return w.oneWay(rtt, rtt+rtt/2+25*time.Millisecond)
}

// handshake returns the time to open a connection. QUIC retransmits more slowly before it has an RTT sample.
func (w *World) handshake(from, to *Node) time.Duration {
	rtt := w.rtt(from.region, to.region)
	return w.oneWay(rtt, 300*time.Millisecond) + w.oneWay(rtt, 300*time.Millisecond)
}

func (w *World) oneWay(rtt, probe time.Duration) time.Duration {
	d := 100*time.Microsecond + rtt/2 + time.Duration(w.chance.Float64()*0.1*float64(rtt))
	for ; w.chance.Float64() < w.conf.Loss && probe < time.Minute; probe *= 2 {
		d += probe
	}
	return d
}

func (w *World) cut(from, to *Node) bool { return w.blocked != nil && w.blocked(from, to) }

// Submit submits records as a client would. The callback receives the outcome unless the node crashes first.
func (n *Node) Submit(records [][]byte, then func(gossip.Outcome)) {
	n.number++
	n.outcomes[n.number] = then
	n.step(gossip.Submit{Number: n.number, Records: records})
}

// deploy signs a revision, and a pointer to it that replaces the heads known to this node.
func (n *Node) deploy(function string) ([][]byte, error) {
	n.World.number++
	now := n.core.Now(n.clock())
	_, rev, err := record.Sign(n.operator, n.World.id, 1, now, nil, &record.Revision{
		Manifest: perigee.Manifest{Name: function, Wasm: "main.wasm", Env: map[string]string{"N": fmt.Sprint(n.number)}}, Bundle: perigee.Digest{1}, Size: 5,
	})
	if err != nil {
		return nil, err
	}
	_, ptr, err := record.Sign(n.operator, n.World.id, 1, now.Next(n.clock()), slices.Clone(n.core.Heads(function)), &record.Pointer{Function: function, Revision: record.ID(rev), Past: n.core.Past(function)})
	return [][]byte{rev, ptr}, err
}

// signPointer signs a pointer to an existing revision, replacing the heads known to this node. A zero digest removes
// the function.
func (n *Node) signPointer(function string, revision perigee.Digest) ([][]byte, error) {
	_, ptr, err := record.Sign(n.operator, n.World.id, 1, n.core.Now(n.clock()), slices.Clone(n.core.Heads(function)), &record.Pointer{Function: function, Revision: revision, Past: n.core.Past(function)})
	return [][]byte{ptr}, err
}
