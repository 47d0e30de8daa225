package egress

import "time"

// patientHeaderTimeout still ends a call that an object or a single instance makes without a client.
const patientHeaderTimeout = 15 * time.Minute

// WaitPatiently replaces Limits.HeaderTimeout for a function that may keep its clients waiting. Call it before the first
// request.
func (t *Transport) WaitPatiently() {
	limit := max(t.egress.limits.HeaderTimeout, patientHeaderTimeout)
	t.http.ResponseHeaderTimeout, t.cleartextHTTP2.ResponseHeaderTimeout = limit, limit
}

// WaitPatiently is like Transport.WaitPatiently.
func (n *Next) WaitPatiently() {
	if n.transport != nil {
		n.transport.WaitPatiently()
	}
}
