package gossip

import (
	"context"
	"errors"
	"fmt"
	golog "log"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/perigee-edge/perigee"
)

const (
	maxMemberMetadataBytes  = 64 // size limit of a member's memberlist metadata
	nameConflictLogInterval = time.Minute
)

// memberTable tracks liveness as seen by memberlist and by this node's own calls. It is not authenticated; trusted
// identities and addresses come from signed node status.
type memberTable struct {
	self     perigee.NodeID
	onChange func(joined bool)   // called after a change, without a lock; must not block
	lost     chan netip.AddrPort // gets the addresses of members that died or left, unless it is full

	mu   sync.Mutex // guards byID
	byID map[perigee.NodeID]*memberLiveness
}

type memberLiveness struct {
	addr           netip.AddrPort
	alive          bool      // according to memberlist
	stateChangedAt time.Time // when alive last changed
	lastCallFailed bool      // the last call failed and there has been no contact since
	lastContact    time.Time // time of the last authenticated exchange
}

func (t *memberTable) update(id perigee.NodeID, f func(*memberLiveness)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.byID[id]
	if m == nil {
		if len(t.byID) >= maxNodes {
			return
		}
		m = &memberLiveness{}
		t.byID[id] = m
	}
	f(m)
}

// recordContact records an exchange with a node over an authenticated connection.
func (t *memberTable) recordContact(id perigee.NodeID, now time.Time) {
	recovered := false
	t.update(id, func(m *memberLiveness) {
		recovered = m.lastCallFailed || !m.alive
		m.lastCallFailed, m.lastContact = false, now
	})
	if recovered {
		t.onChange(false)
	}
}

// recordFailure records a failed call, unless there was contact with the node after the call began. Calls on a dead
// network path can time out long after another path has been established.
func (t *memberTable) recordFailure(id perigee.NodeID, began time.Time) {
	news := false
	t.update(id, func(m *memberLiveness) {
		if m.lastContact.After(began) {
			return
		}
		news = !m.lastCallFailed
		m.lastCallFailed = true
	})
	if news {
		t.onChange(false)
	}
}

func (t *memberTable) get(id perigee.NodeID) memberLiveness {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.byID[id]; m != nil {
		return *m
	}
	return memberLiveness{}
}

// aliveAddrs returns the addresses of the nodes that memberlist considers alive.
func (t *memberTable) aliveAddrs() map[perigee.NodeID]netip.AddrPort {
	t.mu.Lock()
	defer t.mu.Unlock()
	alive := map[perigee.NodeID]netip.AddrPort{}
	for id, m := range t.byID {
		if m.alive {
			alive[id] = m.addr
		}
	}
	return alive
}

// removeUnlessAlive removes the given nodes unless they are alive.
func (t *memberTable) removeUnlessAlive(ids []perigee.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ids {
		if m := t.byID[id]; m != nil && !m.alive {
			delete(t.byID, id)
		}
	}
}

// deathGracePeriod is how long a node that memberlist declared dead remains a suspect, so that it can refute the claim.
// memberlist believes a single accuser after a second or two. That is too fast for a busy machine, and a node that
// receives nothing accuses everyone, so sooner or later a refutation is lost.
const deathGracePeriod = 2 * time.Second

// peerLiveness returns the state of a peer whose status is known, or "" if there has been no sign of life yet. It
// mostly follows memberlist. However, memberlist does not authenticate senders and may miss nodes after many joins, so
// a node that it considers dead is only a suspect as long as messages from it keep arriving.
func peerLiveness(now time.Time, s *verifiedStatus, m memberLiveness, beat, hold time.Duration) perigee.NodeState {
	recent := func(t, after time.Time, span time.Duration) bool {
		return !t.IsZero() && t.After(after) && now.Sub(t) < span
	}
	switch {
	case s.status.Seq == leavingSequenceNumber:
		return perigee.NodeLeft
	case now.After(s.expires):
		return perigee.NodeDead
	case m.alive && !m.lastCallFailed:
		return perigee.NodeAlive
	case m.alive:
		return perigee.NodeSuspect
	case !m.stateChangedAt.IsZero() && now.Sub(m.stateChangedAt) < hold:
		return perigee.NodeSuspect
	case recent(m.lastContact, m.stateChangedAt, 3*beat) && !m.lastCallFailed:
		return perigee.NodeSuspect
	case recent(s.updatedAt, m.stateChangedAt.Add(2*beat), 3*beat):
		return perigee.NodeSuspect
	case m.stateChangedAt.IsZero() && m.lastContact.IsZero() && s.updatedAt.IsZero():
		return ""
	}
	return perigee.NodeDead
}

// The methods below implement memberlist's delegates. memberlist calls them with its lock held, so they must not block,
// do I/O or call back into memberlist.

// NotifyJoin records that a member joined or returned.
func (t *memberTable) NotifyJoin(n *memberlist.Node) {
	t.setAlive(n, true)
	t.onChange(perigee.NodeID(n.Name) != t.self)
}

// NotifyLeave records that a member died or left.
func (t *memberTable) NotifyLeave(n *memberlist.Node) {
	t.setAlive(n, false)
	t.onChange(false)
	select {
	case t.lost <- t.get(perigee.NodeID(n.Name)).addr:
	default:
	}
}

// NotifyUpdate records a member's new address.
func (t *memberTable) NotifyUpdate(n *memberlist.Node) { t.setAlive(n, true) }

func (t *memberTable) setAlive(n *memberlist.Node, alive bool) {
	addr, ok := netip.AddrFromSlice(n.Addr)
	if !ok {
		return
	}
	t.update(perigee.NodeID(n.Name), func(m *memberLiveness) {
		m.addr = netip.AddrPortFrom(addr.Unmap(), n.Port)
		if m.alive != alive {
			m.alive, m.stateChangedAt, m.lastCallFailed = alive, time.Now(), false
		}
	})
}

// memberDelegate decides which members memberlist may accept. It attaches no application data to memberlist's messages.
type memberDelegate struct {
	self        perigee.NodeID
	lookupPeer  func(perigee.NodeID) (p *perigee.Peer, revoked bool) // p is nil until the node's status is known
	memberCount func() int
	logger      *slog.Logger

	mu               sync.Mutex // guards conflictLoggedAt
	conflictLoggedAt map[perigee.NodeID]time.Time
}

// NotifyAlive rejects members that have an invalid name, are revoked, have an expired certificate or exceed the cluster
// size limit. A member without a verified status is accepted but does not appear in the View. This node always accepts
// itself, even with an expired certificate, because memberlist cannot leave a cluster in which it is not listed.
func (d *memberDelegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == string(d.self) {
		return nil
	}
	if err := perigee.CheckLabel(n.Name); err != nil {
		return err
	}
	p, revoked := d.lookupPeer(perigee.NodeID(n.Name))
	switch {
	case len(n.Meta) > maxMemberMetadataBytes:
		return fmt.Errorf("member %s has %d bytes of metadata, which exceeds the limit", n.Name, len(n.Meta))
	case revoked:
		return fmt.Errorf("member %s was revoked", n.Name)
	case p != nil && time.Now().After(p.Expires):
		return fmt.Errorf("certificate of node %s expired at %s", n.Name, formatTime(p.Expires))
	case d.memberCount() >= maxNodes:
		return errors.New("the cluster has too many members to admit another")
	}
	return nil
}

// NotifyConflict logs that two members have the same name. The cause is a duplicate node, or a node that changed its
// address before it was declared dead. memberlist calls it for every message about either member, so it logs at most
// once a minute.
func (d *memberDelegate) NotifyConflict(existing, other *memberlist.Node) {
	id, now := perigee.NodeID(existing.Name), time.Now()
	d.mu.Lock()
	seen := now.Sub(d.conflictLoggedAt[id]) < nameConflictLogInterval
	if !seen {
		if d.conflictLoggedAt == nil || len(d.conflictLoggedAt) >= maxNodes {
			d.conflictLoggedAt = map[perigee.NodeID]time.Time{}
		}
		d.conflictLoggedAt[id] = now
	}
	d.mu.Unlock()
	if seen {
		return
	}
	d.logger.Warn("two nodes are using the same name", "peer", existing.Name, "addr", existing.Address(), "other", other.Address())
}

// NodeMeta returns nil, because node metadata is sent in the signed status.
func (*memberDelegate) NodeMeta(int) []byte { return nil }

// NotifyMsg ignores user messages.
func (*memberDelegate) NotifyMsg([]byte) {}

// GetBroadcasts returns nil, because this package does not use memberlist's broadcasts.
func (*memberDelegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState returns nil, because this package does not use memberlist's state exchange.
func (*memberDelegate) LocalState(bool) []byte { return nil }

// MergeRemoteState ignores the application state that other members send.
func (*memberDelegate) MergeRemoteState([]byte, bool) {}

// memberlistConfig returns the memberlist settings: LAN-like failure detection, with timeouts long enough for
// intercontinental round trips.
func memberlistConfig(self perigee.NodeID, key []byte, t *memberlistTransport, table *memberTable, d *memberDelegate, logger *slog.Logger) *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = string(self)
	c.Transport = t
	c.SecretKey = key
	c.ProbeInterval = time.Second
	c.ProbeTimeout = 500 * time.Millisecond // twice the longest round trip between the published regions
	// With a multiplier of 1, a 50-node cluster detects a dead node in 3.0 to 4.9 s, compared with 5 to 10 s for 2 and
	// 7 to 9 s for 3. A node limited to 5% of a CPU, with 10% packet loss elsewhere, caused no false positive in half
	// an hour (TestKilledNodesAreDetectedQuickly, TestSlowNodeAndPacketLossCauseNoFalseDeaths). deathGracePeriod comes on top.
	c.SuspicionMult = 1
	c.SuspicionMaxTimeoutMult = 2
	c.GossipInterval = 100 * time.Millisecond // nothing is sent unless there are updates
	c.TCPTimeout = 5 * time.Second
	c.PushPullInterval = 15 * time.Second // exchanges only the small member list; repairs missed joins
	c.GossipToTheDeadTime = time.Minute
	c.DeadNodeReclaimTime = time.Second // lets a node return with a new address
	c.EnableCompression = false         // costs more than it saves
	c.UDPBufferSize = 1200              // QUIC's minimum datagram size
	c.DNSConfigPath = ""                // names are never looked up
	c.Delegate, c.Alive, c.Conflict, c.Events = d, d, d, table
	c.Logger = golog.New(&memberlistLogWriter{logger}, "", 0)
	return c
}

// memberlistLogWriter forwards memberlist's log lines to slog. It lowers their level, because they need no action from
// an operator.
type memberlistLogWriter struct{ logger *slog.Logger }

func (l *memberlistLogWriter) Write(b []byte) (int, error) {
	line := strings.TrimSpace(string(b))
	level := slog.LevelDebug
	if rest, ok := strings.CutPrefix(line, "[WARN]"); ok {
		level, line = slog.LevelInfo, rest
	} else if _, rest, ok := strings.Cut(line, "]"); ok && strings.HasPrefix(line, "[") {
		line = rest
	}
	l.logger.Log(context.Background(), level, "membership", "text", strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(line), "memberlist:")))
	return len(b), nil
}
