package mailbox

// Neglected reports whether an event is waiting, or a request has given up since the guest last looked for one.
func (m *Mailbox) Neglected() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.activity.isolations == 0 && (len(m.queue) > 0 || !m.missedSince.IsZero())
}
