package egress

import (
	"cmp"
	"time"
)

// patientHeaderTimeout still ends a call that an object or a single instance makes without a client.
const patientHeaderTimeout = 15 * time.Minute

// AllowWait raises Limits.HeaderTimeout to the time for which the function may keep its clients waiting, where 0 means
// that there is no limit. Call it before the first request.
func (t *Transport) AllowWait(timeout time.Duration) {
	limit := max(t.egress.cfg.Limits.HeaderTimeout, cmp.Or(timeout, patientHeaderTimeout))
	t.http.ResponseHeaderTimeout, t.cleartextHTTP2.ResponseHeaderTimeout = limit, limit
}

// AllowWait is like Transport.AllowWait.
func (n *Next) AllowWait(timeout time.Duration) {
	if n.transport != nil {
		n.transport.AllowWait(timeout)
	}
}
