package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

const (
	meanFsyncLatency   = 2 * time.Millisecond
	maxStateBytes      = 64 * perigee.MiB
	connectionLifetime = 5 * time.Minute // lifetime of an idle connection
)

// Node is a simulated machine whose disk survives process crashes.
type Node struct {
	*World
	id            perigee.NodeID
	region        perigee.Region
	clockSkew     time.Duration // offset of the node's clock from simulated time
	syncedRecords [][]byte

	core         *gossip.Core // nil while the node is down
	incarnation  int          // incremented on each crash
	lastTickID   uint64       // ID of the latest scheduled Tick; earlier ones are ignored
	connLastUsed map[*Node]time.Time
}

var errCallTimeout = errors.New("call timed out")

// clock returns the node's local time, including skew.
func (n *Node) clock() time.Time { return n.now.Add(n.clockSkew) }

// start starts the node from its synced records.
func (n *Node) start() error {
	core, err := gossip.NewCore(gossip.CoreConfig{
		Self:          n.id,
		Region:        n.region,
		Cluster:       n.World.id,
		Root:          n.root,
		Genesis:       n.genesis,
		Max:           maxStateBytes,
		History:       n.conf.History,
		CheckManifest: func(*perigee.Manifest) error { return nil },
		Chance:        rand.New(rand.NewPCG(n.rng.Uint64(), 1)),
		Claims: func(id perigee.NodeID) perigee.NodeClaims {
			return perigee.NodeClaims{ID: id, Region: n.byID[id].region}
		},
	})
	if err != nil {
		return fmt.Errorf("start simulated node %s: %w", n.id, err)
	}
	if _, err := core.Load(n.clock(), nil, n.syncedRecords); err != nil {
		return fmt.Errorf("start simulated node %s: %w", n.id, err)
	}
	n.core, n.connLastUsed = core, map[*Node]time.Time{}
	n.handleEvent(gossip.Peers{List: n.peers()})
	n.handleEvent(gossip.Start{})
	return nil
}

// peers returns all other nodes, including stopped ones.
func (n *Node) peers() (list []gossip.Peer) {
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
	n.incarnation++
}

// handleEvent passes an event to the gossip core and executes the resulting effects.
func (n *Node) handleEvent(e gossip.Event) {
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
		if f := n.outcomeCallbacks[o.Number]; f != nil {
			delete(n.outcomeCallbacks, o.Number)
			f(o)
		}
	}
	if out.Desired {
		n.onStored(n)
	}
	if !out.Wake.IsZero() {
		n.scheduleTick(out.Wake)
	}
}

// scheduleTick schedules a Tick, replacing the previous one.
func (n *Node) scheduleTick(at time.Time) {
	n.lastTickID++
	tick, life := n.lastTickID, n.incarnation
	n.after(max(0, at.Sub(n.clock())), func() {
		if n.incarnation == life && n.lastTickID == tick {
			n.handleEvent(gossip.Tick{})
		}
	})
}

// store syncs a batch after a delay, unless the node crashes first.
func (n *Node) store(b gossip.Batch) {
	life := n.incarnation
	n.after(time.Duration(n.rng.ExpFloat64()*float64(meanFsyncLatency)), func() {
		if n.incarnation == life {
			n.syncedRecords = append(n.syncedRecords, b.Raws...)
			n.handleEvent(gossip.Stored{Number: b.Number})
		}
	})
}

// call simulates an RPC to a peer, including its timeout.
func (n *Node) call(c gossip.Call) {
	life, to := n.incarnation, n.byID[c.To.ID]
	n.onSent(n, to, c.Message)
	n.after(c.Timeout, func() {
		if n.incarnation == life {
			n.handleEvent(gossip.Failed{Number: c.Number, Err: errCallTimeout})
		}
	})
	d := n.oneWayDelay(n, to)
	if n.now.After(n.connLastUsed[to].Add(connectionLifetime)) || n.connLastUsed[to].IsZero() {
		d += n.handshakeDelay(n, to)
	}
	n.connLastUsed[to] = n.now
	n.after(d, func() {
		if to.core == nil || n.isPartitioned(n, to) {
			return
		}
		n.lastCallID++
		n.pendingCalls[n.lastCallID] = pendingCall{n, life, c.Number, n.now}
		to.handleEvent(gossip.Asked{From: n.id, Number: n.lastCallID, Message: c.Message})
	})
}

func (n *Node) reply(r gossip.Reply) {
	q := n.pendingCalls[r.Number]
	delete(n.pendingCalls, r.Number)
	if q.from == nil {
		return
	}
	if r.Message != nil {
		n.onSent(n, q.from, r.Message)
	}
	n.after(n.oneWayDelay(n, q.from), func() {
		switch {
		case q.from.incarnation != q.incarnation || n.isPartitioned(n, q.from):
		case r.Err != nil:
			q.from.handleEvent(gossip.Failed{Number: q.callID, Err: r.Err})
		default:
			q.from.handleEvent(gossip.Answered{Number: q.callID, Message: r.Message})
		}
	})
}

// oneWayDelay returns half a round trip, plus jitter and a retransmission timeout for each loss.
func (w *World) oneWayDelay(from, to *Node) time.Duration {
	rtt := w.rtt(from.region, to.region)
	return w.sampleDelay(rtt, rtt+rtt/2+25*time.Millisecond)
}

// handshakeDelay returns the time to open a connection. QUIC retransmits more slowly before it has an RTT sample.
func (w *World) handshakeDelay(from, to *Node) time.Duration {
	rtt := w.rtt(from.region, to.region)
	return w.sampleDelay(rtt, 300*time.Millisecond) + w.sampleDelay(rtt, 300*time.Millisecond)
}

func (w *World) sampleDelay(rtt, probe time.Duration) time.Duration {
	d := 100*time.Microsecond + rtt/2 + time.Duration(w.rng.Float64()*0.1*float64(rtt))
	for ; w.rng.Float64() < w.conf.Loss && probe < time.Minute; probe *= 2 {
		d += probe
	}
	return d
}

func (w *World) isPartitioned(from, to *Node) bool {
	return w.isLinkCut != nil && w.isLinkCut(from, to)
}

// Submit submits records as a client would. The callback receives the outcome unless the node crashes first.
func (n *Node) Submit(records [][]byte, then func(gossip.Outcome)) {
	n.lastCallID++
	n.outcomeCallbacks[n.lastCallID] = then
	n.handleEvent(gossip.Submit{Number: n.lastCallID, Records: records})
}

// deploy signs the two records of a deploy: one defines a new revision, and the other makes it live.
func (n *Node) deploy(function string) ([][]byte, error) {
	n.World.lastCallID++
	now := n.core.Now(n.clock())
	_, rev, err := record.Sign(n.operator, n.World.id, 1, now, nil, &record.Revision{
		Manifest: perigee.Manifest{Name: function, Wasm: "main.wasm", Env: map[string]string{"N": fmt.Sprint(n.lastCallID)}},
		Bundle:   perigee.Digest{1},
		Size:     5,
	})
	if err != nil {
		return nil, err
	}
	_, ptr, err := record.Sign(n.operator, n.World.id, 1, now.Next(n.clock()), slices.Clone(n.core.Heads(function)), &record.Pointer{
		Function: function,
		Revision: record.ID(rev),
		Past:     n.core.Past(function),
	})
	return [][]byte{rev, ptr}, err
}

// signLiveRevisionChange signs a record that makes an existing revision live, replacing the function's latest records
// on this node. A zero digest removes the function.
func (n *Node) signLiveRevisionChange(function string, revision perigee.Digest) ([][]byte, error) {
	_, ptr, err := record.Sign(n.operator, n.World.id, 1, n.core.Now(n.clock()), slices.Clone(n.core.Heads(function)), &record.Pointer{
		Function: function,
		Revision: revision,
		Past:     n.core.Past(function),
	})
	return [][]byte{ptr}, err
}
