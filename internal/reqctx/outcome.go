package reqctx

import (
	"net/http"
	"time"
)

// This file defines how a request has ended for its client. The status, `perigee tail`, canary runs, traffic splits
// and the ejection of replicas share this classification, and apply their own thresholds to it.

// Outcome is the outcome of a request.
type Outcome uint8

// Every request has exactly one of these outcomes.
const (
	Served    Outcome = iota // the response was complete; this includes a function's 404
	Failed                   // the status was 5xx
	BrokenOff                // an error ended a response that had begun with a lower status
	Abandoned                // the client left after it had waited for the response to begin
	Refused                  // the status was 429, or a 4xx from the gateway
	Canceled                 // the client left early, during its upload or during the response
)

// minAbandonedWait separates a client that gave up from one that has changed its mind.
const minAbandonedWait = 900 * time.Millisecond

// OutcomeFacts describes the end of a request.
type OutcomeFacts struct {
	Status      int           // 0 if no response has begun
	FromGateway bool          // the gateway has generated that response
	Interrupted bool          // an error kept the function from completing its response
	ClientLeft  bool          // the client disconnected, or stopped reading or sending
	Uploading   bool          // the client had not sent its whole body
	Wait        time.Duration // until the response began or the client left
}

// OutcomeOf classifies a request.
func OutcomeOf(f OutcomeFacts) Outcome {
	began := f.Status != 0
	switch {
	case f.Status >= http.StatusInternalServerError:
		return Failed
	case f.ClientLeft && !began && !f.Uploading && f.Wait >= minAbandonedWait:
		return Abandoned
	case f.ClientLeft: // any error is only the consequence
		return Canceled
	case f.Interrupted && began:
		return BrokenOff
	case f.Interrupted:
		return Failed
	case f.Status == http.StatusTooManyRequests, f.FromGateway && f.Status >= http.StatusBadRequest:
		return Refused
	}
	return Served
}

// IsFailure reports whether the function or the cluster has failed. Whether an abandoned request is a failure too depends
// on how long such requests may take, which the caller must judge.
func (k Outcome) IsFailure() bool { return k == Failed || k == BrokenOff }

// ClientLeft reports whether it was the client that ended the request.
func (k Outcome) ClientLeft() bool { return k == Abandoned || k == Canceled }

// String returns the name that the admin API uses.
func (k Outcome) String() string {
	return [...]string{"served", "failed", "broken_off", "abandoned", "refused", "canceled"}[k]
}
