package peercall

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// PeerOf returns the node that sent a request, or false if the sender is not a node.
func PeerOf(r *http.Request) (perigee.NodeClaims, bool) { return peerlink.PeerFrom(r.Context()) }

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

// Done responds with 204 if err is nil, and otherwise with 409 and the error text.
func Done(w http.ResponseWriter, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// ErrorText reads the error message from a peer's response body.
func ErrorText(r io.Reader) string {
	text, err := io.ReadAll(io.LimitReader(r, 4<<10))
	if s := strings.TrimSpace(string(text)); s != "" || err == nil {
		return s
	}
	return err.Error()
}
