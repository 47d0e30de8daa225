package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx"
)

// errNewElection ends the wait for a response. It is no sign that the node is down, so the request gets the full time to
// be repeated.
var errNewElection = errors.New("an election took place before the node responded")

// onePacketBytes is the size up to which a body normally arrives together with its head, and is not worth a timer.
const onePacketBytes = 1 << 10

// forward sends a request to another node. It stops waiting after an election, even one that the same node has won:
// that node may have restarted without the request.
func (s *Service) forward(node perigee.NodeID, c *Call, hasAlternative bool) (*http.Response, error) {
	// A write may depend on reads that only a leader's lease has confirmed. Those need their proofs first.
	if err := c.awaitLeases(); err != nil {
		return nil, err
	}

	key, r := c.Key(), c.Request
	ctx, cancel := context.WithCancelCause(r.Context())
	stopWatching := s.cancelAtElectionOrTimeout(cancel, node, c, hasAlternative)

	out := forwardedRequest(ctx, c.Kind.PeerPath+"/"+key.String()+"/"+c.Name, c)
	if c.Repeatable {
		out = out.WithContext(reqctx.WithRetry(ctx))
	}

	// If the body is withdrawn before it is read, the call has had no effect and may be sent again.
	var body *withdrawableBody
	if c.RepeatIfRefused && !c.Repeatable && out.ContentLength > 0 {
		body = &withdrawableBody{ReadCloser: out.Body}
		out.Body = body
	}

	c.mayHaveRun = true
	resp, err := s.cfg.Control(node).RoundTrip(out)
	stopWatching()

	if cause := context.Cause(ctx); cause != nil || err != nil {
		if err == nil { // the body of a canceled request cannot be read
			resp.Body.Close()
		}
		err = cmp.Or(cause, err)
		cancel(nil)
		if r.Context().Err() != nil {
			return nil, context.Cause(r.Context())
		}

		return nil, &retryError{
			text:           fmt.Sprintf("the state of %s is on %s, which can't be reached from %s: %v", key, node, s.cfg.Self.ID, err),
			unreachable:    !errors.Is(err, errNewElection),
			outcomeUnknown: body == nil || !body.withdraw(),
		}
	}

	if c.EndsAtFailover && (resp.ContentLength < 0 || resp.ContentLength > onePacketBytes) {
		s.cancelAtFailover(ctx, cancel, key, node)
	}
	resp.Request, resp.Body = r, &cancelingBody{resp.Body, ctx, cancel}
	return checkRedirect(resp)
}

// cancelAtElectionOrTimeout watches a call that is forwarded to a node. It does not call cancel once stop has returned.
func (s *Service) cancelAtElectionOrTimeout(cancel context.CancelCauseFunc, node perigee.NodeID, c *Call, hasAlternative bool) (stop func()) {
	v, key := s.cfg.View(), c.Key()
	timeout, primary, election := forwardTimeout, s.primaryOf(v, key), s.latestElection(v, key)

	// The full timeout is not worth waiting for if the node is gone, or if another replica may answer the call.
	isDoubtfulRedirect := node != primary && isUnresponsive(v, node)
	if hasAlternative || isDoubtfulRedirect || s.isGone(v, node) {
		timeout = primaryDownWait
	}

	answered := make(chan struct{})
	var decided sync.Once // either the response or the cancellation comes first
	watch := time.AfterFunc(maxRetryPause, func() {
		for deadline := time.Now().Add(timeout - maxRetryPause); time.Now().Before(deadline); {
			v := s.cfg.View()
			current := s.primaryOf(v, key)
			movedElsewhere := current != primary && current != node
			if movedElsewhere || s.latestElection(v, key) > election {
				// Such a call relies on this node's answer to learn whether it has had an effect. The node probably still
				// answers, so it gets a little more time.
				if c.RepeatIfRefused && (!c.Repeatable || !c.ReadOnly) {
					select {
					case <-answered:
					case <-time.After(primaryDownWait):
					}
				}
				decided.Do(func() { cancel(errNewElection) })
				return
			}

			if waited := timeout - time.Until(deadline); waited > hastenInterval { // still less than an election timeout
				s.hastenMembers(key)
			}

			select {
			case <-answered:
				return
			case <-time.After(maxRetryPause / 2):
			}
		}
		decided.Do(func() { cancel(errors.New("the node did not respond in time")) })
	})

	return func() {
		decided.Do(func() { close(answered) })
		watch.Stop()
	}
}

// forwardedRequest returns a call in the form for another process, with the original URL in the query.
func forwardedRequest(ctx context.Context, path string, c *Call) *http.Request {
	r := c.Request
	out := (&http.Request{
		Method:     r.Method,
		Host:       "perigee",
		Header:     http.Header{},
		Body:       http.NoBody,
		Proto:      "HTTP/1.1",
		ProtoMajor: 1,
		ProtoMinor: 1,
		URL: &url.URL{
			Scheme:   "http",
			Host:     "perigee",
			Path:     path,
			RawQuery: url.Values{"uri": {r.URL.RequestURI()}}.Encode(),
		},
	}).WithContext(ctx)
	if c.Kind.Forward != nil {
		c.Kind.Forward(out, r)
	}
	if id := revisionOf(r.Context()); id != "" {
		out.Header.Set(headerRevision, string(id))
	}
	if c.operation != nil {
		out.Header.Set(headerOperation, formatOperation(c.operation))
	}
	if c.offer != (offer{}) {
		out.Header.Set(headerProof, encodeJSON(c.offer))
	}
	if c.Stream != nil {
		out.ContentLength, out.Body = -1, c.Stream()
	} else if r.GetBody != nil && r.ContentLength > 0 {
		out.ContentLength = r.ContentLength
		out.Body, _ = r.GetBody() // never fails
	} else if !c.Repeatable && r.Body != nil {
		out.ContentLength, out.Body = r.ContentLength, r.Body
	}
	return out
}

// latestElection returns a number that rises whenever a function's state gets a new primary.
func (s *Service) latestElection(v *perigee.View, key Key) uint64 {
	h := key.LatestPrimary(v)
	if h == nil {
		return 0
	}
	if g := s.CellReplica(v, key); g != nil {
		status := g.Status()
		return max(h.Number, claimNumber(nil, status.Group, status.Term))
	}
	return h.Number
}

// checkRedirect turns a 421 response into a retryError.
func checkRedirect(resp *http.Response) (*http.Response, error) {
	if resp.StatusCode != http.StatusMisdirectedRequest {
		return resp, nil
	}
	defer resp.Body.Close()
	return nil, &retryError{text: ResponseError(resp).Error(), primary: perigee.NodeID(resp.Header.Get(headerPrimary))}
}

// cancelingBody ends a request's context when the response body is closed.
type cancelingBody struct {
	io.ReadCloser
	ctx    context.Context
	cancel context.CancelCauseFunc
}

func (b *cancelingBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF && errors.Is(context.Cause(b.ctx), ErrFailedOver) {
		err = ErrFailedOver
	}
	return n, err
}

func (b *cancelingBody) Close() error {
	defer b.cancel(nil)
	return b.ReadCloser.Close()
}

// operationKey holds the Call.operation of a forwarded call in its context, because a Kind may decode it into another request.
type operationKey struct{}

// offerKey does the same for Call.offer.
type offerKey struct{}

// receive restores the original URL of a forwarded call, and passes the call to one of its Kind's decoders.
func receive(r *http.Request, decode func(function, name string, r *http.Request) (*http.Response, error)) (*http.Response, error) {
	u, err := url.ParseRequestURI(r.URL.Query().Get("uri"))
	if err != nil {
		return nil, Errorf(http.StatusBadRequest, "invalid uri parameter: %v", err)
	}
	ctx := context.WithValue(r.Context(), operationKey{}, parseOperation(r.Header.Get(headerOperation)))
	ctx = WithRevision(ctx, perigee.RevisionID(r.Header.Get(headerRevision)))
	r = r.WithContext(context.WithValue(ctx, offerKey{}, decodeJSON[offer](r.Header.Get(headerProof))))
	r.URL = u
	return decode(KeyIn(r).Function, r.PathValue("name"), r)
}

// CellOf returns the Call.Cell of a request that Kind.FromPeer or Kind.FromProcess has received.
func CellOf(r *http.Request) uint16 { return KeyIn(r).Cell }
