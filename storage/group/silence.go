package group

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// A call outlasts a short silence of the primary. It stops waiting when there is another primary, or when the node is gone.

// SilenceLimit is how long a stream with heartbeats may be silent before it is given up. It covers an outage of three seconds,
// which the backoff of retransmissions can double.
const SilenceLimit = 7 * time.Second

// failoverCheckInterval is how often a long exchange checks whether its primary has been replaced.
const failoverCheckInterval = 250 * time.Millisecond

// ErrFailedOver ends the response to a call with EndsAtFailover.
var ErrFailedOver = errors.New("the primary stopped responding, and another node has taken over")

// isGone reports whether a node is not worth waiting for. A suspect node is, because most silences end within seconds.
func (s *Service) isGone(v *perigee.View, node perigee.NodeID) bool {
	p := v.Observed.Nodes[node]
	switch {
	case p == nil || p.State == perigee.NodeLeft || v.Desired.Revoked[node]:
		return true
	case s.cfg.Gone != nil:
		return p.State != perigee.NodeAlive && s.cfg.Gone(node)
	}
	return p.State == perigee.NodeDead
}

// isUnresponsive reports whether a node has missed its recent probes.
func isUnresponsive(v *perigee.View, node perigee.NodeID) bool {
	p := v.Observed.Nodes[node]
	return p == nil || p.State == perigee.NodeSuspect || p.State == perigee.NodeDead
}

// cancelAtFailover cancels an exchange with a node that is unresponsive and no longer the primary. A node that has handed
// over may finish its responses.
func (s *Service) cancelAtFailover(ctx context.Context, cancel context.CancelCauseFunc, key Key, node perigee.NodeID) {
	time.AfterFunc(failoverCheckInterval, func() {
		for ctx.Err() == nil {
			if v := s.cfg.View(); isUnresponsive(v, node) && s.primaryOf(v, key) != node {
				cancel(ErrFailedOver)
			}
			backoff.Sleep(ctx, failoverCheckInterval)
		}
	})
}

// primaryLink is a link whose exchanges end at a failover, for callers that then repeat them.
type primaryLink struct {
	service *Service
	key     Key
	primary perigee.NodeID
	link    http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (l primaryLink) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(reqctx.WithRetry(r.Context()))
	l.service.cancelAtFailover(ctx, cancel, l.key, l.primary)

	resp, err := l.link.RoundTrip(r.WithContext(ctx))
	if err != nil {
		cancel(nil)
		return nil, err
	}
	resp.Body = &cancelingBody{resp.Body, ctx, cancel}
	return resp, nil
}

// withdrawableBody is a request body that can prove that none of it was sent, as after a failed dial.
type withdrawableBody struct {
	io.ReadCloser
	decided   sync.Once // either Read or withdraw comes first
	withdrawn bool
}

func (b *withdrawableBody) Read(p []byte) (int, error) {
	b.decided.Do(func() {})
	if b.withdrawn {
		return 0, io.ErrClosedPipe
	}
	return b.ReadCloser.Read(p)
}

// withdraw reports whether the body is unread, and then keeps it so.
func (b *withdrawableBody) withdraw() bool {
	b.decided.Do(func() { b.withdrawn = true })
	return b.withdrawn
}
