package mailbox

// A resident instance may have as many open outbound requests as its clients would have in instances of their own. With many
// clients, each adds fewer, because a room with thousands of sockets should not take the node's whole share.
const (
	placesPerClient      = 16
	fullyServedClients   = 16
	placesPerLaterClient = 2
	maxPlaces            = 2048 // well within a guest's limits on handles and on the sources that it polls
)

// SparePlaces is how many outbound requests a resident instance may have beyond OutboundPlaces. Guests use them for responses
// that may be abandoned, and close such responses only when these places are taken too.
const SparePlaces = 64

// OutboundPlaces returns how many outbound requests the guest may have open. The number changes only when the guest takes
// an event. It never falls, because guests remember it in order to queue further requests. Only the guest's goroutine may
// call it.
func (m *Mailbox) OutboundPlaces() int {
	first := min(max(1, m.peakClients), fullyServedClients)
	return min(first*placesPerClient+max(0, m.peakClients-first)*placesPerLaterClient, maxPlaces)
}

// countClientsLocked counts the open requests, calls and accepted sockets.
func (m *Mailbox) countClientsLocked() {
	m.peakClients = max(m.peakClients, m.incoming+m.channels-m.outgoing)
}
