package mailbox

// A resident instance may have as many open outbound requests as its clients would have in instances of their own.
const (
	placesPerClient = 16
	maxPlaces       = 256
)

// OutboundPlaces returns how many outbound requests the guest may have open. The number changes only when the guest takes
// an event. It never falls, because guests remember it in order to queue further requests. Only the guest's goroutine may
// call it.
func (m *Mailbox) OutboundPlaces() int { return min(max(1, m.peakClients)*placesPerClient, maxPlaces) }

// countClientsLocked counts the open requests, calls and accepted sockets.
func (m *Mailbox) countClientsLocked() {
	m.peakClients = max(m.peakClients, m.incoming+m.channels-m.outgoing)
}
