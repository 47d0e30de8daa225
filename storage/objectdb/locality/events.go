package locality

import "time"

// runningEvents tells whether a move would interrupt an object's calls or its alarm. Short ones finish during the move.
type runningEvents struct {
	round      uint32
	young, old int       // those that began in this round, and before it
	longAt     time.Time // when one was last found to have outlasted a round
	anyEnded   bool
}

// Begin records the start of a call or an alarm. The caller passes the result to End.
func (m *Meter) Begin() (round uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events.young++
	return m.events.round
}

// End records that a call or an alarm has ended, or has become a socket.
func (m *Meter) End(round uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.events.anyEnded = true
	if round == m.events.round {
		m.events.young--
	} else {
		m.events.old--
	}
}

func (e *runningEvents) nextRound(now time.Time) {
	if e.old > 0 {
		e.longAt = now
	}
	e.round, e.young, e.old = e.round+1, 0, e.old+e.young
}

// mayBeLong reports whether an event is running, and the object is not known to have only short ones.
func (e *runningEvents) mayBeLong(now time.Time) bool {
	return e.young+e.old > 0 && (!e.anyEnded || now.Sub(e.longAt) < longEventPatience)
}
