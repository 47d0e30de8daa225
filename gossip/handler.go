package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
)

const maxConcurrentRequests = 32 // maximum number of concurrent requests

// gossipHandler serves the control protocol.
type gossipHandler struct {
	*Gossip
	requestSlots chan struct{}
}

// Handler serves the control protocol under /gossip/. It works before and after Run, too.
func (g *Gossip) Handler() http.Handler {
	return &gossipHandler{Gossip: g, requestSlots: make(chan struct{}, maxConcurrentRequests)}
}

// ServeHTTP handles one gossip request from a cluster node.
func (h *gossipHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	peer, ok := h.conf.Peer(r)
	switch {
	case !ok:
		http.Error(w, "gossip is for nodes of the cluster only", http.StatusForbidden)
		return
	case h.currentState.Load().desired.Revoked[peer.ID]:
		http.Error(w, fmt.Sprintf("node %s was revoked", peer.ID), http.StatusForbidden)
		return
	case r.Method != http.MethodPost:
		http.Error(w, "gossip requests must use POST", http.StatusMethodNotAllowed)
		return
	}
	select {
	case h.requestSlots <- struct{}{}:
		defer func() { <-h.requestSlots }()
	default:
		http.Error(w, "too many concurrent gossip requests: try again", http.StatusServiceUnavailable)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxMessageBytes))
	if err != nil {
		http.Error(w, fmt.Sprintf("read gossip message: %v", err), http.StatusBadRequest)
		return
	}
	h.members.recordContact(peer.ID, time.Now())
	reply, err := h.handleRequest(r.Context(), peer.ID, r.URL.Path, body)
	if err != nil {
		http.Error(w, err.Error(), httpStatusOf(err))
		return
	}
	w.Header().Set("Content-Type", "application/cbor")
	_, _ = w.Write(reply) // the peer detects a truncated response
}

var errUnknownPath = errors.New("unknown gossip endpoint")

func httpStatusOf(err error) int {
	switch {
	case errors.Is(err, errUnknownPath):
		return http.StatusNotFound
	case RuleOf(err) == RuleStorage:
		return http.StatusInsufficientStorage
	}
	return http.StatusBadRequest
}

// handleRequest decodes a request, passes it to the Core and returns the encoded response.
func (g *Gossip) handleRequest(ctx context.Context, peer perigee.NodeID, path string, body []byte) ([]byte, error) {
	m := newRequest(path)
	if m == nil {
		return nil, fmt.Errorf("%w: %.80q", errUnknownPath, path)
	}
	if err := decodeMessage(body, m); err != nil {
		return nil, err
	}
	reply, err := stepAndWait(ctx, g, g.replyChans, func(number uint64) Event { return Asked{peer, number, m} })
	if err := cmp.Or(err, reply.Err); err != nil {
		return nil, err
	}
	return encodeMessage(reply.Message)
}
