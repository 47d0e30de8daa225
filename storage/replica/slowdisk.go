package replica

import (
	"encoding/binary"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/machine"
)

// diskPing follows leasePing in the payload of a ping, in big-endian order.
type diskPing = machine.DiskSpeed

func (h *Host) appendDiskPing(payload []byte) []byte {
	payload, _ = binary.Append(payload, binary.BigEndian, h.DiskOf(h.cfg.Self)) // it has a fixed size
	return payload
}

// decodeDiskPing takes the whole payload of a ping.
func decodeDiskPing(payload []byte) (ping diskPing) {
	offset := min(len(payload), 2*markBytes+binary.Size(leasePing{}))
	_, _ = binary.Decode(payload[offset:], binary.BigEndian, &ping) // after an error, the speed is unknown
	return ping
}

// DiskOf returns the speed of the disk of this node, or of one with which it shares a group.
func (h *Host) DiskOf(node perigee.NodeID) machine.DiskSpeed {
	if node != h.cfg.Self {
		p := h.peer(node)
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.disk
	}
	if h.cfg.Disk == nil {
		return machine.DiskSpeed{}
	}
	return h.cfg.Disk()
}

// stalledBacklog is the number of waiting messages at which a group's goroutine counts as stalled. A leader sends that many
// heartbeats in a second.
const stalledBacklog = 5

// noticeLeaderWhileStalled publishes the result of an election while the group's goroutine waits for a hung disk. This node's
// requests would otherwise keep waiting for a leader that has been replaced. It only turns requests away, so it cannot affect
// safety.
func (g *Group) noticeLeaderWhileStalled(from perigee.NodeID, e envelope) {
	old := g.status.Load()
	if e.kind != kindRaft || e.term <= old.Term || g.undelivered.Load() < stalledBacklog {
		return
	}
	if old.Leader == from || old.Voters() < 2 || old.Member(from) == nil {
		return
	}
	var m pb.Message
	if proto.Unmarshal(e.payload, &m) != nil || m.GetType() != pb.MsgHeartbeat {
		return
	}

	next := *old
	next.Leader, next.IsLeader = from, false
	if !g.status.CompareAndSwap(old, &next) {
		return // the goroutine is running again
	}
	g.signalLeaderChange()
	g.setReplaced(true)
	g.host.cfg.Changed(g.name)

	// The status is the goroutine's own again once it has handled the message, even if it rejects it.
	g.enqueue(func() {
		g.setReplaced(false)
		if g.node != nil {
			g.guarded(g.advance)
		}
		g.publish()
	})
}

// setReplaced starts or stops turning requests away. Waking those that wait is not enough, because a read whose vote or lease
// has failed goes on to a Barrier.
func (g *Group) setReplaced(replaced bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if replaced == g.isReplaced() {
		return
	}

	if replaced {
		close(*g.replaced.Load())
	} else {
		g.replaced.Store(new(make(chan struct{})))
	}
}

func (g *Group) isReplaced() bool {
	select {
	case <-*g.replaced.Load():
		return true
	default:
		return false
	}
}
