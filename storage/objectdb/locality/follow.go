package locality

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/perigee-edge/perigee/storage/group"
)

const (
	// socketPatience is how long a move waits for a moment without sockets. An object that calls others waits as long for
	// them to come to it.
	socketPatience = time.Minute
	// longEventPatience is how long an object that is slower than at the primary may stay busy. No other move interrupts work.
	longEventPatience = 15 * time.Minute
	// awakePatience is how long a new object without sockets may take to fall asleep, so that its background work can finish.
	awakePatience = 30 * time.Second
	// maxJitter keeps two objects that call each other from swapping their places.
	maxJitter = 20 * time.Second
	// settleTime is how long a new object tries to reach the place where it should have started.
	settleTime = 5 * time.Minute

	// The Meter of an unused object stays for meterLifetime, or for shortMeterLifetime if there are many.
	meterLifetime      = 6 * time.Hour
	shortMeterLifetime = 2 * time.Minute
)

// followUsers runs one round: it reads all meters, and queues the moves that are due.
func (s *Service) followUsers(now time.Time) {
	s.mu.Lock()
	meters := slices.Collect(maps.Values(s.meters))
	s.mu.Unlock()
	lifetime := meterLifetime
	if len(meters) > maxMeters/4*3 {
		lifetime = shortMeterLifetime
	}
	for _, m := range meters {
		recent, due := m.read(now)
		if recent.trips() > 0 {
			s.countClass(m.ref, recent, now)
		}
		if due && !s.review(m, now) {
			s.forget(m, now)
		} else {
			s.forget(m, now.Add(-lifetime))
		}
	}
}

// read returns the traffic since the last round, and whether there is anything to decide.
func (m *Meter) read(now time.Time) (recent counts, due bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for s := range m.sockets {
		m.countMessagesLocked(s)
	}
	recent, m.recent = m.recent, counts{}
	if recent.trips() > 0 {
		m.usedAt = now
	}

	m.events.nextRound(now)
	m.traffic.advance(now)
	m.settled = m.settled || (m.isNewLocked() && now.Sub(m.bornAt) > settleTime)

	mayMove := !m.moving && !now.Before(m.retryAt)
	hasReason := now.Sub(m.usedAt) < windowLength || m.isNewLocked() || m.wanted != ""
	return recent, mayMove && hasReason
}

func (m *Meter) isNewLocked() bool { return !m.bornAt.IsZero() && !m.settled }

// forget drops a Meter if its object is not in use, and has had no traffic after a time.
func (s *Service) forget(m *Meter, after time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()

	idle := m.users == 0 && !m.moving && !m.usedAt.After(after)
	if idle && s.meters[m.meterKey] == m {
		delete(s.meters, m.meterKey)
	}
}

// review queues a move of an object if one is due. It reports whether the Meter has anything worth keeping.
func (s *Service) review(m *Meter, now time.Time) (keep bool) {
	l := s.layoutFor(m.ref)
	m.mu.Lock()
	defer m.mu.Unlock()
	if l == nil || !l.manifest.PlacesObjects() {
		return false
	}

	next, ok := m.settleLocked(l, now)
	isLocal := l.isLocal(&m.traffic.newer) && l.isLocal(&m.traffic.open)
	switch {
	case m.displaced != nil:
		next, ok = m.restoreLocked(l)
	case isLocal || l.pinned:
		m.wanted = ""
	case !ok:
		next, ok = m.followLocked(l, now)
	}

	if ok && !m.isBusyLocked(next, now) {
		select {
		case s.moves <- next:
			m.moving = true
		default: // a later round has room
		}
	}

	hasUnfinishedMove := m.isNewLocked() || m.displaced != nil || m.failures > 0
	mayFollowUsers := !isLocal && !l.pinned
	return hasUnfinishedMove || mayFollowUsers
}

// isBusyLocked reports whether a move must wait for the object's events.
func (m *Meter) isBusyLocked(next move, now time.Time) bool {
	return m.events.mayBeLong(now) && next.ifBusy == Stay
}

// settleLocked returns the move of a new object to where it should have started. Its first calls have a round to finish.
func (m *Meter) settleLocked(l *layout, now time.Time) (move, bool) {
	if !m.isNewLocked() || !m.called || now.Sub(m.bornAt) < roundInterval {
		return move{}, false
	}
	c, to, ok := l.choose(m.ref, m.firstFrom, m.firstHint)
	total := m.traffic.total()
	switch {
	case !ok:
		m.settled = now.Sub(m.bornAt) > windowLength // until then, its class may be measured
	case c.slowClaim: // it has started in the right place, and moves only if it stays in use
		m.settled = true
	case l.isLoading(c): // a move would only wait, and hold up others
	case c.Fixed, to.region != l.here.region && l.improves(to, &total):
		return move{meter: m, Choice: c}, m.users == 0 || len(m.sockets) > 0 || now.Sub(m.bornAt) > awakePatience
	case to.region == l.here.region && c.Anchor != m.service.cfg.Self.ID: // sharing the load is not worth an interruption
		return move{meter: m, Choice: c}, m.users == 0
	default:
		m.settled = true
	}
	return move{}, false
}

// isLoading reports whether a chosen anchor has its cell, and therefore loads the function, but has not finished.
func (l *layout) isLoading(c Choice) bool {
	_, hasCell := group.CellAt(l.view, l.function, c.Anchor, l.jurisdiction)
	return hasCell && c.Anchor == c.Unloaded
}

// followLocked returns the move of an object towards its traffic, once the verdict has held for long enough.
func (m *Meter) followLocked(l *layout, now time.Time) (move, bool) {
	if m.traffic.open.trips() == 0 && now.Sub(m.usedAt) < windowLength { // the next call confirms the verdict or not
		return move{}, false
	}
	v, ok := l.judge(&m.traffic, now)
	if v.region != m.wanted {
		m.wanted, m.dueAt = v.region, now.Add(rand.N(maxJitter))
	}
	due := m.dueAt
	if len(m.sockets) > 0 || m.traffic.newer.toObjects > 0 {
		due = due.Add(socketPatience)
	}
	if !ok || now.Before(due) {
		return move{}, false
	}
	next := move{meter: m, Choice: Choice{Anchor: l.anchorAt(v, m.ref.ID), Reason: v.reason}, verdict: &v}
	if v.returns && now.Sub(m.dueAt) >= longEventPatience {
		next.ifBusy = Interrupt
	}
	return next, true
}
