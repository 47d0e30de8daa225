package mailbox

import (
	"slices"

	"github.com/perigee-edge/perigee/internal/reqctx/scope"
)

// activity is what the host can tell about the events that a guest is working on. It cannot see the guest's timers. The
// mailbox's mutex guards it.
type activity struct {
	calling bool // the guest had outbound calls when it last looked for an event
	// messages counts those that the guest has taken from accepted sockets since it last had no outbound call. A message has
	// no response that would mark its end.
	messages   int
	isolations int
}

type isolation struct {
	mailbox  *Mailbox
	owner    *stream // nil unless the event is a request or a call
	released bool
}

// Isolate holds back new requests, calls and the events of accepted sockets, so that whatever the guest does meanwhile can be
// attributed to the running event. It returns nil if more than one is running.
func (m *Mailbox) Isolate() scope.Isolation {
	m.mu.Lock()
	defer m.mu.Unlock()
	i, running := &isolation{mailbox: m}, m.activity.messages
	for _, s := range m.streams {
		if s.awaitsAnswerLocked() {
			i.owner = s
			running++
		}
	}
	if running > 1 {
		return nil
	}
	m.activity.isolations++
	return i
}

// Finished implements scope.Isolation. A handler may outlive its client, so only a complete answer counts.
func (i *isolation) Finished() bool {
	i.mailbox.mu.Lock()
	defer i.mailbox.mu.Unlock()
	s := i.owner
	switch {
	case s == nil || i.mailbox.activity.calling:
		return false
	case s.channel != nil:
		return s.channel.answered && (s.channel.ended || s.channel.socket)
	}
	return s.request.complete
}

// Release implements scope.Isolation.
func (i *isolation) Release() {
	m := i.mailbox
	m.mu.Lock()
	defer m.mu.Unlock()
	if i.released {
		return
	}
	i.released = true
	m.activity.isolations--
	if m.nextQueueLocked() != nil {
		m.notifyLocked()
	}
}

func (s *stream) awaitsAnswerLocked() bool {
	if ch := s.channel; ch != nil {
		return ch.incoming && ch.started && !ch.answered
	}
	return s.request != nil && s.request.taken && !s.request.responded
}

func (s *stream) isAcceptedSocketLocked() bool {
	if ch := s.channel; ch != nil {
		return ch.incoming && ch.socket
	}
	return s.request != nil && s.conn != nil
}

// observeLocked updates the activity. The guest's goroutine calls it when the guest has nothing to compute.
func (m *Mailbox) observeLocked() {
	m.activity.calling = m.outgoing > 0 || (m.guest.Calling != nil && m.guest.Calling())
	if !m.activity.calling {
		m.activity.messages = 0
	}
}

// isolatedQueueLocked is nextQueueLocked during an isolation. It moves the first event that starts no new work to the front.
func (m *Mailbox) isolatedQueueLocked() *[]event {
	at := slices.IndexFunc(m.queue, func(e event) bool { return !e.fromClient && e.kind != kindRequest && e.kind != kindStop })
	if at < 0 || (m.object != nil && m.object.asleep) {
		return nil
	}
	e := m.queue[at]
	copy(m.queue[1:], m.queue[:at])
	m.queue[0] = e
	return &m.queue
}
