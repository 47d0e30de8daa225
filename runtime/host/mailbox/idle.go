package mailbox

import (
	"time"

	"github.com/perigee-edge/perigee/runtime/host/hostcall"
)

// occupancy adds up the time in which a mailbox has requests or accepted sockets.
type occupancy struct {
	since time.Time // zero while it has none
	total time.Duration
}

func (o *occupancy) set(occupied bool) {
	switch {
	case occupied && o.since.IsZero():
		o.since = time.Now()
	case !occupied && !o.since.IsZero():
		o.total += time.Since(o.since)
		o.since = time.Time{}
	}
}

// TakeOccupied returns for how long the mailbox has had requests or accepted sockets since the previous call.
func (m *Mailbox) TakeOccupied() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.occupancy.set(false)
	total := m.occupancy.total
	m.occupancy.total = 0
	m.occupancy.set(m.incoming > 0)
	return total
}

// AskIdle asks a server whether it could end without losing work. A busy guest may answer late.
func (m *Mailbox) AskIdle() <-chan bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.idleAnswer == nil {
		m.postLocked(event{kind: kindIdle})
	}
	m.idleAnswer = make(chan bool, 1)
	return m.idleAnswer
}

// answerIdleOp implements mailbox.idle(idle), a server's answer to kindIdle.
func (m *Mailbox) answerIdleOp(c *hostcall.Call) (any, error) {
	idle := c.Bool(0)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.idleAnswer != nil {
		m.idleAnswer <- idle
		m.idleAnswer = nil
	}
	return nil, nil
}
