package edgeproxy

import (
	"context"
	"errors"

	"github.com/perigee-edge/perigee"
)

// maxAttemptsPerRequest limits the number of nodes tried for one request. Three unresponsive nodes delay the client by
// about a second, and the fourth may use all of the remaining time.
const maxAttemptsPerRequest = 4

// errNodeLost means that a node failed after accepting a request, so the guest may have run.
var errNodeLost = errors.New("the connection to the worker node was lost")

// failedAttempt describes a failed attempt for the retry decision.
type failedAttempt struct {
	err             error
	attempts        int  // attempts so far, including this one
	responseStarted bool // the response header was sent to the client
	idempotent      bool // the request is safe to repeat
	bodyState       bodyState
}

// mayRetry decides whether a failed request may be sent to the next node. The guest must not have started, unless the
// request is idempotent, and the body must be replayable. Failures that would recur on any node are final.
//
// An unresponsive node may have run the request, because its acceptance may have been lost. The mesh reports a node as
// unreachable instead only if it cannot have started, for example because the body was not sent yet.
func mayRetry(a failedAttempt) bool {
	var (
		guest *GuestError
		hop   *perigee.HopError
	)
	switch {
	case a.responseStarted, a.attempts >= maxAttemptsPerRequest:
		return false
	case a.bodyState == bodyTooLargeToReplay, a.bodyState == bodyFailed:
		return false
	case errors.As(a.err, &guest):
		return false
	case isUnresponsive(a.err):
		return a.idempotent
	case errors.As(a.err, &hop):
		return hop.Code != perigee.RefusedDeadline
	case errors.Is(a.err, context.Canceled), errors.Is(a.err, context.DeadlineExceeded):
		return false
	case errors.Is(a.err, errNodeLost):
		return a.idempotent
	}
	return false
}

// isUnresponsive reports whether a node did not respond. It may still have started the request if its acceptance
// was lost.
func isUnresponsive(err error) bool {
	hop := (*perigee.HopError)(nil)
	return errors.As(err, &hop) && hop.Code == perigee.RefusedSilent
}

// isExplicitRejection reports whether a node explicitly rejected a request without starting it. Such rejections
// are cheap, so the next attempt does not use the retry budget and is limited only by maxAttemptsPerRequest.
func isExplicitRejection(err error) bool {
	hop := (*perigee.HopError)(nil)
	if !errors.As(err, &hop) {
		return false
	}
	switch hop.Code {
	case perigee.RefusedOverloaded, perigee.RefusedDraining, perigee.RefusedNotHere, perigee.RefusedNotAllowed:
		return true
	}
	return false
}
