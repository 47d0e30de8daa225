package locality

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/roundtrip"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

const (
	// maxMeters limits the meters that outlast the use of their objects. One takes about 700 bytes.
	maxMeters = 20_000
	// tripsPerMessage is the share of a round trip that a message travels.
	tripsPerMessage = 0.5
)

// Meter counts the traffic of one object at its cell's leader. It outlasts the object's instances. Its exported methods are
// safe for concurrent use.
type Meter struct {
	meterKey
	service *Service

	mu      sync.Mutex // guards the fields below
	users   int        // callers of Service.Meter that have not released it; written under Service.mu too
	traffic traffic
	recent  counts // since the last round
	usedAt  time.Time
	sockets map[*socket]struct{}
	events  runningEvents

	called    bool
	firstFrom perigee.Region
	firstHint string
	bornAt    time.Time // zero unless MarkNew was called
	settled   bool      // it no longer counts as new

	displaced *objectdb.Placement // nil unless it is fixed in another region

	wanted   perigee.Region // where the latest verdict would move it
	dueAt    time.Time      // when it may move there
	moving   bool
	retryAt  time.Time
	failures int // of moves, in a row
}

type meterKey struct {
	cell group.Key
	ref  objectdb.Ref
}

type socket struct {
	from                 perigee.Region
	messages             func() (all, held int64)
	counted, countedHeld int64
}

// Meter returns the Meter of an object that has calls or sockets. The caller calls Release when it has none.
func (s *Service) Meter(cell group.Key, ref objectdb.Ref) *Meter {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := meterKey{cell, ref}
	m := s.meters[key]
	if m == nil {
		m = &Meter{meterKey: key, service: s}
		s.meters[key] = m
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.users++
	return m
}

// Release ends a use of the Meter.
func (m *Meter) Release() {
	s := m.service
	s.mu.Lock()
	defer s.mu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.users--
	if m.users == 0 && len(s.meters) > maxMeters && m.traffic.newer.trips() == 0 {
		delete(s.meters, m.meterKey)
	}
}

// MarkNew records that the object has started without data or a placement. If Choose would have put it elsewhere, it moves
// there soon.
func (m *Meter) MarkNew() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.bornAt.IsZero() {
		m.bornAt = time.Now()
	}
}

// CountCall records a call to the object. The arguments are those of Choose.
func (m *Meter) CountCall(from perigee.Region, hint string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.called {
		m.called, m.firstFrom, m.firstHint = true, from, hint
	}
	m.addLocked(from, counts{incoming: 1, waits: 1})
}

// TrackSocket is like group.Service.TrackSocket.
func (m *Meter) TrackSocket(from perigee.Region, messages func() (all, held int64)) (closed func()) {
	s := &socket{from: from, messages: messages}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sockets == nil {
		m.sockets = map[*socket]struct{}{}
	}
	m.sockets[s] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.countMessagesLocked(s)
		delete(m.sockets, s)
		if len(m.sockets) == 0 {
			m.sockets = nil
		}
	}
}

func (m *Meter) countMessagesLocked(s *socket) {
	all, held := s.messages()
	if all > s.counted {
		m.addLocked(s.from, counts{incoming: tripsPerMessage * float64(all-s.counted), waits: float64(held - s.countedHeld)})
		s.counted, s.countedHeld = all, held
	}
}

func (m *Meter) add(region perigee.Region, c counts) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.addLocked(region, c)
}

func (m *Meter) addLocked(region perigee.Region, c counts) {
	m.traffic.open.add(region, c)
	m.recent = m.recent.plus(c)
}

// origin returns the region from which the object's own calls come. Cell 0 moves with the primary, so its objects must not
// hold the primary where it is.
func (m *Meter) origin() perigee.Region {
	if m.cell.Cell == 0 {
		return ""
	}
	return m.service.cfg.Self.Region
}

type (
	meterContextKey struct{}
	besideDataKey   struct{}
)

// Context returns the context for the object's instances, whose calls the Meter then counts.
func (m *Meter) Context(ctx context.Context) context.Context {
	ctx = group.WithInstance(ctx, m.ref.Function, m.origin(), m.countStoreCall)
	return roundtrip.With(context.WithValue(ctx, meterContextKey{}, m), roundtrip.ToCounter(m))
}

func (m *Meter) countStoreCall() { m.add("", counts{toData: 1}) }

// BesideData marks a request that has left its entry region to run beside its data. An object near the client would cost it
// another round trip.
func BesideData(ctx context.Context, function string) context.Context {
	return context.WithValue(ctx, besideDataKey{}, function)
}

// Origin returns the region from which a guest of caller calls an object of owner, or "" for the region of owner's primary.
func (s *Service) Origin(ctx context.Context, caller, owner string) perigee.Region {
	origin, here := group.OriginOf(ctx, caller), s.cfg.Self.Region
	m, isObject := ctx.Value(meterContextKey{}).(*Meter)
	besideData := ctx.Value(besideDataKey{}) == caller
	switch {
	case besideData && caller == owner && RegionOf(s.cfg.View(), group.Main(owner)) == here:
		return ""
	case besideData, origin == "" && caller != owner:
		return here
	case origin == "" && isObject:
		return m.origin()
	}
	return origin
}

// Destination returns where a route's call to an object in a cell has gone, as in placement.RoundTrips, or "" if that is unknown.
// withPrimary says that the object moves with the caller's primary, if it is in cell 0.
func Destination(v *perigee.View, cell group.Key, withPrimary bool) string {
	if withPrimary && cell.Cell == 0 {
		return placement.OwnObjects
	}
	if region := RegionOf(v, cell); region != "" {
		return placement.ObjectsPrefix + string(region)
	}
	return ""
}

// CountObjectCall records a call to an object in a cell, if ctx belongs to another object.
func CountObjectCall(ctx context.Context, cell func() group.Key) {
	if m, ok := ctx.Value(meterContextKey{}).(*Meter); ok {
		m.add(RegionOf(m.service.cfg.View(), cell()), counts{toObjects: 1})
	}
}

// CountTrips implements roundtrip.Counter. A destination in an unknown place counts as being at the primary, so that calling
// it never becomes slower than it is from there.
func (m *Meter) CountTrips(destination string, roundTrips int) {
	s, c := m.service, counts{toData: float64(roundTrips)}
	v := s.cfg.View()
	name, isFunction := strings.CutPrefix(destination, roundtrip.Function(""))
	switch {
	case destination == placement.OwnState: // group.WithInstance has counted it
	case isFunction && group.LatestPrimary(v, name) != nil:
		m.add(RegionOf(v, group.Main(name)), c)
	case !s.nearHosts.has(destination) || RegionOf(v, group.Main(m.ref.Function)) == s.cfg.Self.Region:
		m.add("", c)
	}
}

// Connected implements roundtrip.Counter.
func (m *Meter) Connected(destination string, took time.Duration) {
	m.service.nearHosts.record(destination, took)
}

// nearHosts remembers the hosts whose latest handshake with this node was short. The zero value is ready.
type nearHosts struct {
	mu   sync.Mutex // guards near
	near map[string]bool
}

func (h *nearHosts) record(host string, handshake time.Duration) {
	const maxHosts, maxHandshake = 1000, 10 * time.Millisecond
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.near == nil || len(h.near) > maxHosts {
		h.near = map[string]bool{}
	}
	h.near[host] = handshake < maxHandshake
}

func (h *nearHosts) has(host string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.near[host]
}
