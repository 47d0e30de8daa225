package group

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
)

const (
	failoverWait   = 8 * time.Second  // how long a request waits for a new primary
	forwardTimeout = 10 * time.Second // how long the primary may take to start its response
	// primaryDownWait replaces failoverWait and forwardTimeout if the primary is gone, and no other node is
	// about to take over.
	primaryDownWait = time.Second
	// newCellWait is how long a call waits for the records of a cell that another node has named.
	newCellWait = 2 * time.Second

	minRetryPause = 2 * time.Millisecond
	maxRetryPause = 100 * time.Millisecond

	// headerPrimary in a 421 response names the node that is the primary instead.
	headerPrimary = "Perigee-Primary"
)

// routeToPrimary is Route without local reads and sessions.
func (s *Service) routeToPrimary(c *Call) (*http.Response, error) {
	key, r := c.Key(), c.Request
	s.hasten(key)

	var hint perigee.NodeID  // the primary according to the last refusal
	var answeredAt time.Time // when a node last turned the call away
	for began, delay := time.Now(), minRetryPause; ; delay = backoff.Next(delay, minRetryPause, maxRetryPause) {
		v := s.cfg.View()
		h, primaryErr := key.Primary(v)
		if h == nil && key.awaitNewCell(r.Context(), began, delay) {
			continue
		}
		if h == nil {
			return nil, Errorf(http.StatusServiceUnavailable, "%v", primaryErr)
		}

		if c.AllowStale {
			if resp := s.serveStale(v, c); resp != nil {
				return resp, nil
			}
		}

		primary := cmp.Or(hint, s.primaryOf(v, key))
		var resp *http.Response
		var err error
		switch {
		case primaryErr != nil && primary == h.Node:
			// The recorded primary was removed, or placement no longer allows it. Another node may soon take over.
			err = &retryError{text: primaryErr.Error(), unreachable: v.Desired.Revoked[h.Node]}
		case primary == s.cfg.Self.ID:
			resp, err = s.serveLocal(c)
		default:
			resp, err = s.forward(primary, c, c.AllowStale)
		}
		retry, ok := errors.AsType[*retryError](err)
		if !ok {
			return resp, err
		}

		s.hastenMembers(key)

		// A refusal shows that such a call has had no effect. Without an answer, its outcome is unknown.
		if c.RepeatIfRefused && !c.Repeatable && !retry.outcomeUnknown {
			c.mayHaveRun = false
		}
		if c.mayHaveRun && !c.Repeatable {
			return nil, UnavailableError(c, s.explainLostMajority(key, retry))
		}

		// Any replica may answer such a call, so it need not wait for the primary.
		if c.AllowStale && h.Standby != "" && h.Standby != s.cfg.Self.ID {
			if resp, err := s.forward(h.Standby, c, true); err == nil {
				return resp, nil
			}
		}

		limit, waited := s.retryTimeLimit(key, retry), time.Since(began)
		if !retry.unreachable {
			answeredAt = time.Now()
		} else if limit == primaryDownWait { // the call may have waited for an upgrade, at whose end its connection is replaced
			waited = min(waited, time.Since(answeredAt))
		}
		if waited >= limit {
			return nil, UnavailableError(c, s.explainLostMajority(key, retry))
		}

		hint = retry.primary
		if !backoff.Sleep(r.Context(), delay) {
			return nil, context.Cause(r.Context())
		}
	}
}

// awaitNewCell pauses for the records of a cell that this node does not know yet, and reports whether to look again.
func (key Key) awaitNewCell(ctx context.Context, began time.Time, pause time.Duration) bool {
	return key.Cell != 0 && time.Since(began) < newCellWait && backoff.Sleep(ctx, pause)
}

// primaryOf returns the node that most likely leads a function's group. A member learns of an election before gossip
// reports it.
func (s *Service) primaryOf(v *perigee.View, key Key) perigee.NodeID {
	if g := s.CellReplica(v, key); g != nil {
		if h := key.LatestPrimary(v); leadsDespiteLaterLeader(h, g, s.cfg.Self.ID) {
			return h.Node
		}
		if g.Reads() {
			return s.cfg.Self.ID
		}
		if leader := g.Status().Leader; leader != "" {
			return leader
		}
	}
	if h := key.LatestPrimary(v); h != nil {
		if successor, ok := s.successors.Load(key); ok && h.Node == s.cfg.Self.ID {
			return successor.(perigee.NodeID)
		}
		if s.mayHaveMissedSuccessor(key, h) {
			return h.Standby // it leads, or knows who does
		}
		return h.Node
	}
	return ""
}

// mayHaveMissedSuccessor reports whether a Primary record may name this node only because its disk has no room for a later one.
// Its replica was replaced for the same reason.
func (s *Service) mayHaveMissedSuccessor(key Key, h *perigee.Primary) bool {
	if h.Node != s.cfg.Self.ID || h.Standby == "" || IsLegacyPrimary(h) {
		return false
	}

	st := s.storage.Load()
	ownsDirectory := st != nil && !s.dirReleased.Load()
	return ownsDirectory && st.Replicas.Group(key.String()) == nil && s.cfg.Full() != nil
}

// retryTimeLimit returns how long a request is worth repeating after a failure.
func (s *Service) retryTimeLimit(key Key, failure *retryError) time.Duration {
	v := s.cfg.View()
	h := key.LatestPrimary(v)
	if h == nil || primaryAndStandbyRemoved(v, h) {
		return 0
	}
	if _, ok := mayStoreOn(v, key, h.Node); !ok && len(availableNodes(v, key)) == 0 {
		return 0
	}

	var status replica.Status
	if g := s.CellReplica(v, key); g != nil {
		status = g.Status()
	}

	switch {
	case status.Voters() > 1 && status.Leader == "" && time.Since(status.Leaderless) > failoverWait:
		return primaryDownWait // no majority is reachable
	case !failure.unreachable || status.Voters() > 1 || s.Upgrading(): // a new process has not heard from its peers yet
		return failoverWait
	case s.isGone(v, h.Node):
		return primaryDownWait
	}
	return failoverWait
}

// explainLostMajority adds to the error about an unreachable primary why no other replica has taken over, if this node
// has a replica and can tell.
func (s *Service) explainLostMajority(key Key, failure *retryError) error {
	g := s.CellReplica(s.cfg.View(), key)
	if g == nil || !failure.unreachable {
		return failure
	}
	if status := g.Status(); status.Voters() > 1 && status.Leader == "" {
		return fmt.Errorf("the state of %s has no primary, because %s reaches no majority of its replicas: see `perigee status` (%w)", key, s.cfg.Self.ID, failure)
	}
	return failure
}

// UnavailableError returns the final error for a call that got no usable answer. It says if the outcome is unknown.
func UnavailableError(c *Call, cause error) error {
	if !c.ReadOnly && (c.mayHaveRun || !c.RepeatIfRefused) {
		return Errorf(http.StatusServiceUnavailable, "%v; the write may or may not have been applied", cause)
	}
	if c.AllowStale || c.Kind.ServeStale == nil || c.RepeatIfRefused {
		return Errorf(http.StatusServiceUnavailable, "%v", cause)
	}
	return Errorf(http.StatusServiceUnavailable, "%v; a request with Cache-Control: max-stale can read a copy on another node, if there is one", cause)
}

// serveStale answers a read from this node's replica without asking the primary. It returns nil if there is no copy that
// is recent enough.
func (s *Service) serveStale(v *perigee.View, c *Call) *http.Response {
	g := s.CellReplica(v, c.Key())
	if _, allowed := c.Key().MayStore(v, s.cfg.Self); g == nil || !allowed {
		return nil
	}
	if s.checkRestore(v, g, c) != nil || leadsDespiteLaterLeader(c.Key().LatestPrimary(v), g, s.cfg.Self.ID) {
		return nil
	}

	status, confirmed := g.Status(), g.Confirmed()
	age := time.Since(confirmed)
	if !status.HasData || confirmed.IsZero() || age > c.MaxAge {
		return nil
	}
	if status.Voters() == 1 && g.Reads() { // a sole voter can serve a current read without a round trip anyway
		return nil
	}
	return c.answerFrom(g, age)
}

// answerFrom answers a read from a copy that was current age ago. It returns nil if the call must go to the primary.
func (c *Call) answerFrom(db Copy, age time.Duration) *http.Response {
	resp, err := c.Kind.ServeStale(db, c)
	if p, ok := errors.AsType[*StatusError](err); ok {
		resp = ErrorResponse(c.Request, p)
	} else if err != nil {
		return nil
	}
	resp.Header.Set("Age", strconv.Itoa(int(age/time.Second)))
	return resp
}

// FetchCell posts a repeatable request to one of the primary's routes over the bulk link, and returns the response body. If
// this node is the primary, it calls local instead. It repeats the request during a failover.
func (s *Service) FetchCell(ctx context.Context, key Key, path string, request []byte, local func() ([]byte, error)) ([]byte, error) {
	return askPrimary(ctx, s, key, local, func(primary perigee.NodeID) ([]byte, error) {
		link := primaryLink{s, key, primary, s.cfg.Bulk(primary)}
		return RequestFromPeer(ctx, link, http.MethodPost, path, bytes.NewReader(request))
	})
}

// StreamCell is like FetchCell for a response of any size. A failover after the response has begun makes its reads fail.
func (s *Service) StreamCell(ctx context.Context, key Key, path string, local func() (io.ReadCloser, error)) (io.ReadCloser, error) {
	return askPrimary(ctx, s, key, local, func(primary perigee.NodeID) (io.ReadCloser, error) {
		r, err := http.NewRequestWithContext(reqctx.WithRetry(ctx), http.MethodPost, "http://perigee"+path, http.NoBody)
		if err != nil {
			return nil, err
		}
		return SuccessfulBody(s.cfg.Bulk(primary).RoundTrip(r))
	})
}

// LinkToCell returns the link for a single attempt at one of the primary's routes. It returns nil if this node is the primary,
// or if no other node may get the function's data as the primary. A long request must end once isCurrent reports false.
func (s *Service) LinkToCell(key Key) (link http.RoundTripper, isCurrent func() bool) {
	primary := s.primaryOf(s.cfg.View(), key)
	isCurrent = func() bool {
		v := s.cfg.View()
		_, allowed := mayStoreOn(v, key, primary)
		return allowed && s.primaryOf(v, key) == primary
	}
	if primary == s.cfg.Self.ID || !isCurrent() {
		return nil, isCurrent
	}
	return primaryLink{s, key, primary, s.cfg.Control(primary)}, isCurrent
}

// askPrimary calls local if this node is the primary, and otherwise remote. It repeats the call during a failover.
func askPrimary[T any](ctx context.Context, s *Service, key Key, local func() (T, error), remote func(perigee.NodeID) (T, error)) (body T, err error) {
	s.hasten(key)
	for began := time.Now(); ; {
		v := s.cfg.View()
		h, primaryErr := key.Primary(v)
		primary := s.primaryOf(v, key)
		switch {
		case h == nil && key.awaitNewCell(ctx, began, maxRetryPause):
			continue
		case h == nil || (primaryErr != nil && primary == h.Node):
			return body, primaryErr
		case primary == s.cfg.Self.ID:
			body, err = local()
		default:
			body, err = remote(primary)
		}

		refusal, answered := errors.AsType[*StatusError](err)
		if err == nil || (answered && refusal.Status != http.StatusMisdirectedRequest) {
			return body, err
		}

		s.hastenMembers(key)
		failure := &retryError{unreachable: !answered && primary != s.cfg.Self.ID}
		if time.Since(began) > s.retryTimeLimit(key, failure) || !backoff.Sleep(ctx, maxRetryPause) {
			return body, err
		}
	}
}
