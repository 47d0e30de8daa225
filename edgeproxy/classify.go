package edgeproxy

import (
	"errors"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/reqctx"
)

// classify returns the outcome of a request, or of an attempt, that has ended with the root cause err. The result is the
// same before and after the gateway has sent its error response.
func (v *requestState) classify(err error) reqctx.Outcome {
	facts := reqctx.OutcomeFacts{Status: v.response.status}
	if err == nil {
		err = v.response.headerErr
	}
	if err == nil {
		return reqctx.OutcomeOf(facts)
	}

	status := v.errorResponse(err).status
	began := v.response.headerWritten() && v.sentError == nil
	switch {
	case began:
		blamesClient := status < http.StatusInternalServerError || errors.Is(err, errCloseHandshakeTimeout)
		facts.Interrupted = true
		facts.ClientLeft = blamesClient || v.response.writeFailed.Load()
	case status == statusClientClosedRequest:
		facts = reqctx.OutcomeFacts{ClientLeft: true, Uploading: v.body.err() != nil, Wait: time.Since(v.startedAt)}
	default:
		facts = reqctx.OutcomeFacts{Status: status, FromGateway: true}
	}
	return reqctx.OutcomeOf(facts)
}

// errorResponse returns the response that the gateway has sent for err, or would send if no other had begun.
func (v *requestState) errorResponse(err error) errorResponse {
	if v.sentError != nil {
		return *v.sentError
	}
	return errorResponseFor(err, v.fn)
}
