package peercall

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// PeerOf returns the node that sent a request, or false if the sender is not a node.
func PeerOf(r *http.Request) (perigee.NodeClaims, bool) {
	if peer, ok := r.Context().Value(peerKey{}).(perigee.NodeClaims); ok {
		return peer, true
	}
	return peerlink.PeerFrom(r.Context())
}

type peerKey struct{}

// WithPeer returns a copy of a request that counts as sent by a node. It is for tests whose transport is not the mesh.
func WithPeer(r *http.Request, peer perigee.NodeClaims) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), peerKey{}, peer))
}

// MembersOnly refuses requests that do not come from a node.
func MembersOnly(h http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, ok := PeerOf(r); !ok {
			http.Error(w, "only cluster nodes may make this request", http.StatusForbidden)
			return
		}
		h(w, r)
	})
}

// WriteJSON writes v as a JSON response.
func WriteJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(v)
}

// Respond writes a reply or an error in the format that Method describes.
func Respond(w http.ResponseWriter, reply any, err error) {
	switch {
	case err != nil:
		status := http.StatusConflict
		if e, ok := errors.AsType[statusError](err); ok {
			status = e.status
		}
		http.Error(w, err.Error(), status)
	case isNone(reply):
		w.WriteHeader(http.StatusNoContent)
	default:
		WriteJSON(w, http.StatusOK, reply)
	}
}

// Done is Respond without a reply.
func Done(w http.ResponseWriter, err error) { Respond(w, None{}, err) }

type statusError struct {
	error
	status int
}

func (e statusError) Unwrap() error { return e.error }

// WithStatus sets the HTTP status with which Respond sends an error. It returns nil if err is nil.
func WithStatus(status int, err error) error {
	if err == nil {
		return nil
	}
	return statusError{err, status}
}

// ErrorText reads the error message from a peer's response body.
func ErrorText(r io.Reader) string {
	text, err := io.ReadAll(io.LimitReader(r, 4<<10))
	if s := strings.TrimSpace(string(text)); s != "" || err == nil {
		return s
	}
	return err.Error()
}
