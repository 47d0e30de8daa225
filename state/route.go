package state

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/replica"
	"github.com/perigee-edge/perigee/internal/storage/store"
)

const (
	failoverWait   = 8 * time.Second  // how long a request waits for a new primary
	forwardTimeout = 10 * time.Second // how long the primary may take to start its response
	// primaryDownWait replaces failoverWait and forwardTimeout if the primary is known to be down and no other node is
	// about to take over.
	primaryDownWait = time.Second

	minRetryPause = 2 * time.Millisecond
	maxRetryPause = 100 * time.Millisecond

	// headerPrimary in a 421 response names the node that is the primary instead.
	headerPrimary = "Perigee-Primary"
)

// retryError means that another attempt at a request may succeed.
type retryError struct {
	text        string
	primary     perigee.NodeID // where to try next, if known
	unreachable bool           // the node did not answer
}

func (e *retryError) Error() string { return e.text }

func retryLater(format string, args ...any) *retryError {
	return &retryError{text: fmt.Sprintf(format, args...)}
}

// route sends a prepared request to the primary. It repeats the request during a failover. The request ID makes that safe
// for writes.
func (s *Service) route(function, bucket string, r *http.Request) (*http.Response, error) {
	maxAge, allowsStale := maxStale(r)
	var hint perigee.NodeID
	for began, delay := time.Now(), minRetryPause; ; delay = min(2*delay, maxRetryPause) {
		v := s.cfg.View()
		h, homeErr := Home(v, function)
		if h == nil {
			return nil, newHTTPError(http.StatusServiceUnavailable, "%v", homeErr)
		}
		if allowsStale {
			if resp := s.serveStale(v, function, bucket, r, maxAge); resp != nil {
				return resp, nil
			}
		}
		primary := cmp.Or(hint, s.primaryOf(v, function))
		var resp *http.Response
		var err error
		switch {
		case homeErr != nil && primary == h.Node:
			err = &retryError{text: homeErr.Error(), unreachable: v.Desired.Revoked[h.Node]}
		case primary == s.cfg.Self.ID:
			resp, err = s.serveLocal(function, bucket, r)
		case runsEarlierRelease(v, primary) && needsCurrentRelease(r):
			err = newHTTPError(http.StatusBadRequest, "batches, expiry times and order=key need a newer release on %s, the primary of this state: upgrade that node", primary)
		default:
			resp, err = s.forward(primary, function, bucket, r, allowsStale)
		}
		retry, ok := errors.AsType[*retryError](err)
		if !ok {
			return resp, err
		}
		if allowsStale && h.Standby != "" && h.Standby != s.cfg.Self.ID {
			if resp, err := s.forward(h.Standby, function, bucket, r, true); err == nil {
				return resp, nil
			}
		}
		if time.Since(began) >= s.retryTimeLimit(function, retry) {
			return nil, unavailableError(r, s.explainLostMajority(function, retry))
		}
		if hint = retry.primary; !sleepContext(r.Context(), delay) {
			return nil, context.Cause(r.Context())
		}
	}
}

func needsCurrentRelease(r *http.Request) bool {
	return isBatch(r) || r.URL.Query().Has("order") || mentionsExpiry(r.Header.Get("Content-Type"))
}

// primaryOf returns the node that most likely leads a function's group. A member learns of an election before gossip
// reports it.
func (s *Service) primaryOf(v *perigee.View, function string) perigee.NodeID {
	if g := s.replicaOf(v, function); g != nil {
		if g.Reads() {
			return s.cfg.Self.ID
		}
		if leader := g.Status().Leader; leader != "" {
			return leader
		}
	}
	if h := latestHome(v, function); h != nil {
		return h.Node
	}
	return ""
}

// retryTimeLimit returns how long a request is worth repeating after a failure.
func (s *Service) retryTimeLimit(function string, failure *retryError) time.Duration {
	v := s.cfg.View()
	h := latestHome(v, function)
	if h == nil || primaryAndStandbyRemoved(v, h) || isLegacyHome(h) && failure.unreachable { // an earlier release would apply a repeated write twice
		return 0
	}
	if _, ok := mayStoreOn(v, function, h.Node); !ok && !anyAllowedNodeUp(v, function) {
		return 0
	}
	var status replica.Status
	if g := s.replicaOf(v, function); g != nil {
		status = g.Status()
	}
	switch p := v.Observed.Nodes[h.Node]; {
	case status.Voters() > 1 && status.Leader == "" && time.Since(status.Leaderless) > failoverWait:
		return primaryDownWait // no majority is reachable
	case !failure.unreachable || status.Voters() > 1 || s.upgrading(): // a new process has not heard from its peers yet
		return failoverWait
	case status.HasData || h.Standby == "" || p == nil || p.State == perigee.NodeDead || p.State == perigee.NodeLeft:
		return primaryDownWait
	}
	return failoverWait
}

func anyAllowedNodeUp(v *perigee.View, function string) bool {
	for _, p := range v.Observed.Nodes {
		if _, ok := mayStore(v, function, p.NodeClaims); ok && isAvailable(v, p) {
			return true
		}
	}
	return false
}

// explainLostMajority adds to the error about an unreachable primary why no other replica has taken over, if this node
// has a replica and can tell.
func (s *Service) explainLostMajority(function string, failure *retryError) error {
	g := s.replicaOf(s.cfg.View(), function)
	if g == nil || !failure.unreachable {
		return failure
	}
	if status := g.Status(); status.Voters() > 1 && status.Leader == "" {
		return fmt.Errorf("the state of %s has no primary, because %s reaches no majority of its replicas: see `perigee status` (%w)", function, s.cfg.Self.ID, failure)
	}
	return failure
}

func unavailableError(r *http.Request, cause error) error {
	if !isRead(r) {
		return newHTTPError(http.StatusServiceUnavailable, "%v; the write may or may not have been applied", cause)
	}
	if _, allowsStale := maxStale(r); allowsStale {
		return newHTTPError(http.StatusServiceUnavailable, "%v", cause)
	}
	return newHTTPError(http.StatusServiceUnavailable, "%v; a request with Cache-Control: max-stale can read a copy on another node, if there is one", cause)
}

// serveStale answers a read from this node's replica without asking the primary. It returns nil if there is no copy that
// is recent enough.
func (s *Service) serveStale(v *perigee.View, function, bucket string, r *http.Request, maxAge time.Duration) *http.Response {
	g := s.replicaOf(v, function)
	if _, allowed := mayStore(v, function, s.cfg.Self); g == nil || !allowed {
		return nil
	}
	status, confirmed := g.Status(), g.Confirmed()
	age := time.Since(confirmed)
	if !status.HasData || confirmed.IsZero() || age > maxAge || status.Voters() == 1 && g.Reads() { // a sole voter can serve a current read without a round trip anyway
		return nil
	}
	resp, err := s.serveRead(g, function, bucket, r)
	if p, ok := errors.AsType[*httpError](err); ok {
		resp = errorResponse(r, p)
	} else if err != nil {
		return nil
	}
	resp.Header.Set("Age", strconv.Itoa(int(age/time.Second)))
	return resp
}

// forwardedHeaders are the request headers that have a meaning for a bucket.
var forwardedHeaders = []string{"Content-Type", "If-Match", "If-None-Match", "Cache-Control", HeaderQuiet, headerRequestID}

// forwardedRequest returns a guest's request in the form for another process, with the guest's URL in the query.
func forwardedRequest(ctx context.Context, path string, r *http.Request) *http.Request {
	out := (&http.Request{
		Method: r.Method, Host: "perigee", Header: http.Header{}, Body: http.NoBody, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		URL: &url.URL{Scheme: "http", Host: "perigee", Path: path, RawQuery: url.Values{"uri": {r.URL.RequestURI()}}.Encode()},
	}).WithContext(ctx)
	setBucketSettingsHeader(out)
	for _, name := range forwardedHeaders {
		if values := r.Header.Values(name); len(values) > 0 {
			out.Header[name] = values
		}
	}
	if r.GetBody != nil && r.ContentLength > 0 {
		out.ContentLength = r.ContentLength
		out.Body, _ = r.GetBody() // never fails
	}
	return out
}

// receiveForwarded is the inverse of forwardedRequest.
func receiveForwarded(r *http.Request) (*http.Request, error) {
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		return nil, badRequest("invalid uri parameter: %v", err)
	}
	r = r.WithContext(contextWithBucketSettingsHeader(r))
	r.URL = u
	return r, bufferBody(r)
}

// forward sends a request to another node. It stops waiting after an election, even one that the same node has won:
// that node may have restarted without the request.
func (s *Service) forward(node perigee.NodeID, function, bucket string, r *http.Request, hasAlternative bool) (*http.Response, error) {
	v := s.cfg.View()
	timeout, primary, election := forwardTimeout, s.primaryOf(v, function), s.latestElection(v, function)
	if p := v.Observed.Nodes[node]; hasAlternative || p == nil || p.State != perigee.NodeAlive {
		timeout = primaryDownWait
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	answered := make(chan struct{})
	var decided sync.Once // either the response or the cancellation comes first
	watch := time.AfterFunc(maxRetryPause, func() {
		for deadline := time.Now().Add(timeout - maxRetryPause); time.Now().Before(deadline); {
			v := s.cfg.View()
			if now := s.primaryOf(v, function); election != 0 && (now != primary && now != node || s.latestElection(v, function) > election) {
				break
			}
			select {
			case <-answered:
				return
			case <-time.After(maxRetryPause / 2):
			}
		}
		decided.Do(func() { cancel(errors.New("the node did not respond in time")) })
	})
	resp, err := s.cfg.Control(node).RoundTrip(forwardedRequest(ctx, "/buckets/"+function+"/"+bucket, r))
	decided.Do(func() { close(answered) })
	watch.Stop()
	if cause := context.Cause(ctx); cause != nil || err != nil {
		if err == nil { // the body of a canceled request cannot be read
			resp.Body.Close()
		}
		err = cmp.Or(cause, err)
		if cancel(nil); r.Context().Err() != nil {
			return nil, context.Cause(r.Context())
		}
		return nil, &retryError{text: fmt.Sprintf("the state of %s is on %s, which can't be reached from %s: %v", function, node, s.cfg.Self.ID, err), unreachable: true}
	}
	resp.Request, resp.Body = r, &cancelingBody{resp.Body, cancel}
	return checkRedirect(resp)
}

// latestElection returns a number that rises whenever a function's state gets a new primary. It is 0 for the state of an
// earlier release, which cannot tell a repeated write from a new one.
func (s *Service) latestElection(v *perigee.View, function string) uint64 {
	h := latestHome(v, function)
	if h == nil || isLegacyHome(h) {
		return 0
	}
	if g := s.replicaOf(v, function); g != nil {
		status := g.Status()
		return max(h.Number, homeNumber(nil, status.Group, status.Term))
	}
	return h.Number
}

// checkRedirect turns a 421 response into a retryError.
func checkRedirect(resp *http.Response) (*http.Response, error) {
	if resp.StatusCode != http.StatusMisdirectedRequest {
		return resp, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // only used in a message
	return nil, &retryError{text: string(bytes.TrimSpace(text)), primary: perigee.NodeID(resp.Header.Get(headerPrimary))}
}

// cancelingBody ends a request's context when the response body is closed.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

func (b *cancelingBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// storageError converts an error of this node's replica into one for a client.
func (s *Service) storageError(function string, g *replica.Group, err error) error {
	status := g.Status()
	sole := len(status.Members) == 1 || status.Voters() == 1 && errors.Is(status.Fault, store.ErrDiskFull)
	switch {
	case errors.Is(err, store.ErrDamaged) && sole, errors.Is(status.Fault, store.ErrDamaged) && sole && !status.IsLeader:
		return newHTTPError(http.StatusServiceUnavailable, "%s", damagedCopyText(function, s.cfg.Self.ID))
	case status.Fault != nil && sole && !status.IsLeader:
		return newHTTPError(http.StatusServiceUnavailable, "%s cannot write the state of %s: %v; the write may or may not have been applied", s.cfg.Self.ID, function, status.Fault)
	case errors.Is(err, context.DeadlineExceeded):
		return retryLater("%s did not reach a majority of the replicas of %s in time", s.cfg.Self.ID, function)
	case !errors.Is(err, replica.ErrNotLeader) && !errors.Is(err, store.ErrClosed) && !errors.Is(err, store.ErrDamaged):
		return err
	case status.Leader == "":
		return retryLater("the state of %s has no primary, because %s reaches no majority of its replicas: see `perigee state ls %[1]s`", function, s.cfg.Self.ID)
	}
	return &retryError{text: fmt.Sprintf("the primary of the state of %s is changing", function), primary: status.Leader}
}

func damagedCopyText(function string, node perigee.NodeID) string {
	return fmt.Sprintf("the only current copy of the state of %s, on %s, is damaged: keep its readable keys with `perigee state promote %[1]s --at %[2]s --force`, or restore a backup", function, node)
}
