package placement

import (
	"time"

	"github.com/perigee-edge/perigee"
)

// Ledger tracks an entry node's in-flight requests for one revision on one peer, and the peer's latest load report. The
// caller provides the time and any locking. The zero value is a peer that has never been contacted.
type Ledger struct {
	inFlight                int // requests sent and not finished
	unacknowledgedRequests  int // in-flight requests that the peer has not acknowledged
	requestsNotInLoadReport int // requests sent that the load report does not include
	load                    perigee.Load
	loadReportedAt          time.Time // when the load report arrived
}

// Sent records that a request was sent to the node.
func (l *Ledger) Sent() {
	l.inFlight++
	l.unacknowledgedRequests++
	l.requestsNotInLoadReport++
}

// Accepted records that the node acknowledged a request.
func (l *Ledger) Accepted() { l.unacknowledgedRequests-- }

// Reported stores the node's load report. The report cannot include requests that were still in transit when it was
// sent, which are the ones not acknowledged yet. A zero Load is ignored.
func (l *Ledger) Reported(load perigee.Load, now time.Time) {
	if load == (perigee.Load{}) {
		return
	}
	l.load, l.loadReportedAt, l.requestsNotInLoadReport = load, now, l.unacknowledgedRequests
}

// Ended records that a request finished. accepted must be true if Accepted was called for it.
func (l *Ledger) Ended(accepted bool) {
	l.inFlight--
	if !accepted {
		l.unacknowledgedRequests--
		l.requestsNotInLoadReport = max(0, l.requestsNotInLoadReport-1)
	}
}

// Idle reports whether no requests are in flight.
func (l *Ledger) Idle() bool { return l.inFlight == 0 }

// Fill copies the request counts and the load report into f.
func (l *Ledger) Fill(f *Fact) {
	f.InFlight, f.Unreported, f.Load, f.LoadAt = l.inFlight, l.requestsNotInLoadReport, l.load, l.loadReportedAt
}
