package adminapi

import (
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/certs/domains"
	"github.com/perigee-edge/perigee/node/peercall"
)

// jsonHandler returns a handler that responds with the result of f as JSON. Reading the request body times out if the
// client stalls.
func jsonHandler(f func(*http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		in := *r
		in.Body = io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(peercall.StallTime)))
		v, err := f(&in)
		writeResult(w, v, peercall.OrRestarts(r.Context(), err))
	}
}

// writeResult responds with err if it is not nil, and otherwise with result as JSON.
func writeResult(w http.ResponseWriter, result any, err error) {
	if err != nil {
		WriteError(w, httpStatusForError(err), err)
		return
	}
	peercall.WriteJSON(w, http.StatusOK, result)
}

// httpStatusForError maps an error to an HTTP status code.
func httpStatusForError(err error) int {
	switch gossip.RuleOf(err) {
	case gossip.RuleShape, gossip.RuleManifest:
		return http.StatusBadRequest
	case gossip.RuleAuthor, gossip.RuleSignature, gossip.RuleRight, gossip.RuleScope, gossip.RuleRevoked:
		return http.StatusForbidden
	case gossip.RuleStorage:
		return http.StatusInsufficientStorage
	}
	if refusal, ok := errors.AsType[*domains.Error](err); ok {
		return refusal.HTTPStatus()
	}
	if errors.Is(err, peercall.ErrRestarts) {
		return http.StatusServiceUnavailable
	}
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusConflict
}

// WriteError responds with an admin.APIError.
func WriteError(w http.ResponseWriter, status int, err error) {
	peercall.WriteJSON(w, status, admin.APIError{Error: err.Error()})
}
