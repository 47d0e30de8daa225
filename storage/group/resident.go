package group

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// A single instance and Durable Objects run at their function's primary. Their requests and messages are therefore traffic
// that the primary follows, a new primary needs their code, and a change of primary closes their WebSockets.

const (
	socketCountInterval = placement.StateTrafficSlot / 2
	// tripsPerMessage is the share of a round trip that a message travels.
	tripsPerMessage = 0.5
	// codeWait is how long the destination of a move may take to load the function.
	codeWait = 90 * time.Second
)

// openSockets holds the WebSockets that depend on this node being a primary. The zero value is ready to use.
type openSockets struct {
	mu         sync.Mutex // guards the fields below, and the counts of each openSocket
	byFunction map[string]map[*openSocket]struct{}
	countedAt  time.Time
}

type openSocket struct {
	from     perigee.Region
	messages func() (all, held int64)
	// These are the messages that are in the function's trafficMeter.
	counted, countedHeld int64
}

// OriginOf returns the region for which a request to a function counts as traffic, or "" if it does not count.
func OriginOf(ctx context.Context, function string) perigee.Region {
	if session := SessionOf(ctx, function); session != nil {
		return session.caller.Region
	}
	return ""
}

// CountRequest records a request that this node has served because it is the function's primary, without a Call.
func (s *Service) CountRequest(function string, from perigee.Region) {
	s.countTrips(function, from, 1, 0)
}

// CountObjectCall is CountRequest for a call to a Durable Object, whose answer waits for a replica.
func (s *Service) CountObjectCall(function string, from perigee.Region) {
	s.countTrips(function, from, 1, 1)
}

func (s *Service) countTrips(function string, from perigee.Region, trips, waits float64) {
	if from == "" || trips == 0 || KeyNamed(function).Cell != 0 { // further cells do not follow their traffic
		return
	}
	m := s.meterOf(function)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.traffic.AddTrips(time.Now(), from, trips, waits)
}

// TrackSocket records a WebSocket that closes if the function's primary moves. messages returns how many it has received
// and sent so far, and how many of those an output gate has held. It must not block. The caller calls closed when the socket
// has closed.
func (s *Service) TrackSocket(function string, from perigee.Region, messages func() (all, held int64)) (closed func()) {
	t, socket := &s.sockets, &openSocket{from: from, messages: messages}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byFunction == nil {
		t.byFunction = map[string]map[*openSocket]struct{}{}
	}
	if t.byFunction[function] == nil {
		t.byFunction[function] = map[*openSocket]struct{}{}
	}
	t.byFunction[function][socket] = struct{}{}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		s.countMessages(function, socket)
		delete(t.byFunction[function], socket)
		if len(t.byFunction[function]) == 0 {
			delete(t.byFunction, function)
		}
	}
}

// countSocketTraffic adds the latest messages of all sockets to the traffic, if that is due. Counting them in batches
// keeps the meter's lock out of broadcasts.
func (s *Service) countSocketTraffic(now time.Time) {
	t := &s.sockets
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.countedAt) < socketCountInterval {
		return
	}
	t.countedAt = now
	for function, sockets := range t.byFunction {
		for socket := range sockets {
			s.countMessages(function, socket)
		}
	}
}

func (s *Service) countMessages(function string, socket *openSocket) {
	total, held := socket.messages()
	s.countTrips(function, socket.from, tripsPerMessage*float64(total-socket.counted), float64(held-socket.countedHeld))
	socket.counted, socket.countedHeld = total, held
}

func (t *openSockets) count(function string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byFunction[function])
}

// leaderStays reports whether this node should go on leading although another one is preferred. After a failover, going
// back would close the sockets a second time. An operator's choice and a move are worth that. So is the way back to the
// anchor's region, because the users are there, but only once they would reconnect to a gateway in it.
func (s *Service) leaderStays(key Key, status replica.Status) bool {
	if to, moving := s.moves.Load(key); moving && string(*to.(*perigee.NodeID)) == status.Settings.Primary {
		return false
	}
	if s.sockets.count(key.String()) == 0 {
		return false
	}

	v := s.cfg.View()
	_, region, ok := anchorOf(v, key, status.Settings)
	if status.Settings.Chooser == store.ChosenByOperator { // a cell may have been moved away from its anchor
		region = nodeRegion(v, perigee.NodeID(status.Settings.Primary))
	}
	if ok && region != s.cfg.Self.Region {
		return s.returning.includes(v, region)
	}
	return status.Settings.Chooser == store.ChosenAutomatically
}

// lacksCode reports whether a node would have to load code that runs at the primary, and that the leader has loaded.
func lacksCode(v *perigee.View, function string, leader, node perigee.NodeID) bool {
	fn := v.Desired.Functions[function]
	if fn == nil || !fn.Live.Manifest.RunsAtPrimary() {
		return false
	}

	isLoadedOn := func(id perigee.NodeID) bool {
		p := v.Observed.Nodes[id]
		return p != nil && p.Revisions[fn.Live.ID] == perigee.Warm
	}
	return isLoadedOn(leader) && !isLoadedOn(node)
}

// MayLeadCell reports whether this node is a member of a group. The Primary record answers for a process that
// has not opened its replicas yet.
func (s *Service) MayLeadCell(v *perigee.View, key Key) bool {
	h, self := key.LatestPrimary(v), s.cfg.Self
	if h == nil {
		return false
	}
	isMember := h.Node == self.ID || h.Standby == self.ID || s.IsUnopened(key) || s.CellReplica(v, key) != nil
	if !isMember {
		return false
	}

	_, allowed := key.MayStore(v, self)
	return allowed
}

// MayBecomePrimary reports whether this node is a member of any of a function's groups.
func (s *Service) MayBecomePrimary(v *perigee.View, function string) bool {
	mayLead := func(c perigee.Cell) bool { return s.MayLeadCell(v, Key{function, c.Number}) }
	return s.MayLeadCell(v, Main(function)) || slices.ContainsFunc(registryOf(v, function).All(), mayLead)
}
