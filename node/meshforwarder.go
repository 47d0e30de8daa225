package node

import (
	"context"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
)

// meshForwarder adapts the mesh link for edgeproxy, which uses it to forward requests.
type meshForwarder struct{ link *peerlink.Link }

func (h meshForwarder) RoundTrip(_ context.Context, to perigee.NodeID, r *http.Request) (*http.Response, perigee.Load, error) {
	resp, err := h.link.RoundTripHop(to, r)
	if err != nil {
		return nil, perigee.Load{}, err
	}
	load, _ := peerlink.LoadOf(resp)
	return resp, load, nil
}

func (h meshForwarder) RTT(id perigee.NodeID) (time.Duration, bool) { return h.link.RTT(id) }
