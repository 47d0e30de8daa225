package mailbox

import "slices"

// AlarmPeer is the caller of an alarm, if it follows the alarm's start. Its methods have the constraints of Peer.Deliver.
type AlarmPeer interface {
	Peer
	// Woken is called if an instance starts while the alarm is waiting.
	Woken()
	// Taken is called when an instance takes the alarm.
	Taken()
}

// HasInstance reports whether an instance of the object is attached.
func (m *Mailbox) HasInstance() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.guest.Object != nil
}

// HasOnlyAlarms reports whether an alarm is all that waits for the object, and no socket would close if it failed to start.
func (m *Mailbox) HasOnlyAlarms() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	queue := m.object.queue
	return len(queue) > 0 && len(queue) == m.channels && !slices.ContainsFunc(queue, func(e event) bool { return e.kind != kindAlarm })
}

// alarmPeer returns the caller of an event if that is an alarm, and otherwise nil.
func (e *event) alarmPeer() AlarmPeer {
	if e.kind != kindAlarm {
		return nil
	}
	p, _ := e.stream.channel.peer.(AlarmPeer)
	return p
}

// NotifyAlarms tells the callers of the waiting alarms that the object is awake. Call it after Attach.
func (m *Mailbox) NotifyAlarms() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range m.object.queue {
		if p := m.object.queue[i].alarmPeer(); p != nil {
			p.Woken()
		}
	}
}
