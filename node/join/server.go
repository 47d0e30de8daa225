package join

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/node/peercall"
)

// Server serves the join protocol to machines and users that are not yet members. Except for /genesis and /name, a
// request must prove possession of a token and the new key, or of a certificate's key. A token is consumed only after
// all checks pass. Package gossip ensures that each token and node ID is used only once.
type Server struct {
	// Settings returns what joining nodes inherit. It is optional, and must be set before Connect.
	Settings func() InheritedSettings

	self         perigee.NodeID
	membership   *Membership
	gossip       *gossip.Gossip
	reachability *reachabilityChecker
	metrics      *Metrics
	log          *slog.Logger

	// These limit signature checks, which bounds the cost of unauthenticated requests. Cheaper checks run first. The
	// limiters are separate so that clients without a token cannot delay those that have one.
	tokenCheckRateLimiter, renewalRateLimiter *rate.Limiter
}

const (
	joinRequestsPerSecond    = 50
	joinRequestBurstLimit    = 100
	tokenPropagationTimeout  = 2 * time.Second // time for a new token's record to propagate
	maxGeneratedNodeIDSuffix = 10_000          // candidates tried when choosing a node ID
)

// NewServer returns a Server. Call Connect before using it.
func NewServer(m *Membership, metrics *Metrics, log *slog.Logger) *Server {
	return &Server{
		self:                  m.Identity.Claims().ID,
		membership:            m,
		metrics:               metrics,
		log:                   log,
		tokenCheckRateLimiter: rate.NewLimiter(joinRequestsPerSecond, joinRequestBurstLimit),
		renewalRateLimiter:    rate.NewLimiter(joinRequestsPerSecond, joinRequestBurstLimit),
	}
}

// Connect supplies the dependencies that are created after the server. It must be called before serving requests.
func (s *Server) Connect(g *gossip.Gossip, link *peerlink.Link) {
	s.gossip, s.reachability = g, newReachabilityChecker(s.membership.Identity.Claims(), g.View, link)
}

// ReachHandler handles POST /reach on the control connection, which tests whether this node can reach an address.
func (s *Server) ReachHandler() http.Handler { return s.reachability.handler() }

// Handler serves the join protocol.
func (s *Server) Handler(e *peercall.PendingWrites) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /genesis", func(w http.ResponseWriter, _ *http.Request) { w.Write(s.membership.GenesisRecord) })
	handleWrite := func(kind string, f func(r *http.Request, body []byte) (any, error)) {
		mux.Handle("POST /"+kind, e.Handler(s.cborHandler(kind, f), s.cborHandler(kind, func(*http.Request, []byte) (any, error) { return nil, peercall.ErrRestarts }).ServeHTTP))
	}
	handleWrite("name", s.assignNodeID)
	handleWrite("join", s.handleJoin)
	handleWrite("login", s.handleLogin)
	handleWrite("renew", s.handleRenew)
	handleWrite("standing", s.handleMembershipCheck)
	return mux
}

// requestError is an error response with a status code and retry hints for the client.
type requestError struct {
	status            int
	text              string
	redirectAddr      string // retry at this address
	nodeIDTaken       bool   // the node ID is taken; choose another
	joinerUnreachable bool   // the queried node could not reach the joining machine
	retryable         bool   // retry shortly with the same token
}

func (e *requestError) Error() string { return e.text }

func newRequestError(status int, format string, args ...any) *requestError {
	return &requestError{status: status, text: fmt.Sprintf(format, args...)}
}

func (s *Server) cborHandler(kind string, f func(r *http.Request, body []byte) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, io.NopCloser(peercall.PacedReader(w, r, time.Now().Add(peercall.StallTime))), maxJoinBodyBytes))
		if err != nil {
			err = newRequestError(http.StatusBadRequest, "bad request: %v", err)
		}
		var reply any
		if err == nil {
			reply, err = f(r, body)
			err = peercall.OrRestarts(r.Context(), err)
		}
		s.metrics.countRequest(kind, err)
		status := http.StatusOK
		if err != nil {
			e := s.toRequestError(err)
			s.log.Log(r.Context(), e.logLevel(), "join refused", "path", r.URL.Path, "from", r.RemoteAddr, "err", err)
			status, reply = e.status, joinError{
				Error:             e.text,
				RetryAddr:         e.redirectAddr,
				IDTaken:           e.nodeIDTaken,
				JoinerUnreachable: e.joinerUnreachable,
				Retryable:         e.retryable,
			}
		}
		b, err := record.Marshal(reply)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.WriteHeader(status)
		w.Write(b)
	})
}

// toRequestError converts an error to a response. Details of internal errors are only logged.
func (s *Server) toRequestError(err error) *requestError {
	var e *requestError
	var rule *gossip.RefusedError
	switch {
	case errors.Is(err, peercall.ErrRestarts):
		return &requestError{status: http.StatusServiceUnavailable, text: peercall.ErrRestarts.Error(), retryable: true}
	case errors.As(err, &e):
		return e
	case errors.As(err, &rule):
		return newRequestError(http.StatusConflict, "%s", rule.Text)
	}
	return newRequestError(http.StatusInternalServerError, "internal error on %s: see its log", s.self)
}

// logLevel returns the log level for the error. Errors that anyone can trigger are logged at debug level.
func (e *requestError) logLevel() slog.Level {
	switch e.status {
	case http.StatusBadRequest, http.StatusMisdirectedRequest, http.StatusTooManyRequests:
		return slog.LevelDebug
	case http.StatusInternalServerError:
		return slog.LevelError
	}
	return slog.LevelInfo
}

// checkToken returns a token's state if the key public may redeem it on this node. again reports that the same key has
// already redeemed it.
func (s *Server) checkToken(ctx context.Context, id perigee.KeyID, public []byte, want func(record.TokenKind) bool) (t gossip.TokenState, again bool, err error) {
	t, err = s.awaitToken(ctx, id)
	if err != nil {
		return t, false, err
	}
	again = t.Redeemed != nil && bytes.Equal(t.Redeemed.Public, public)
	switch {
	case !want(t.Token.Kind):
		return t, again, newRequestError(http.StatusForbidden, "this is a %s token: node tokens are for `perigee node run --join`, the others for `perigee login`", t.Token.Kind)
	case t.Revoked:
		return t, again, newRequestError(http.StatusForbidden, "this token was revoked: create another with `perigee token create`")
	case t.Redeemed != nil && !again:
		return t, again, newRequestError(http.StatusForbidden, "this token was used already (a token works once): create another with `perigee token create`")
	case !again && time.Now().After(t.Token.ExpiresAt()):
		return t, again, newRequestError(http.StatusForbidden, "this token expired at %s: create another with `perigee token create`", t.Token.ExpiresAt().UTC().Format(time.RFC3339))
	case t.Token.Signer != s.self:
		p := s.gossip.View().Observed.Nodes[t.Token.Signer]
		if p == nil || (p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect) {
			return t, again, newRequestError(http.StatusServiceUnavailable, "only signer %s may redeem this token, and it is "+
				"down: start it, or create a token for another signer", t.Token.Signer)
		}
		return t, again, &requestError{
			status:       http.StatusMisdirectedRequest,
			text:         fmt.Sprintf("only %s may redeem this token", t.Token.Signer),
			redirectAddr: p.Addr.String(),
		}
	case s.membership.Signer == nil:
		return t, again, newRequestError(http.StatusForbidden, "%s is not a signer and can't redeem tokens: create one for a signer", s.self)
	}
	return t, again, nil
}

// awaitToken returns a token's state. It waits briefly, in case the token was just created on another node.
func (s *Server) awaitToken(ctx context.Context, id perigee.KeyID) (t gossip.TokenState, err error) {
	if !peercall.Await(ctx, s.gossip, tokenPropagationTimeout, func() (ok bool) { t, ok = s.gossip.Token(id); return ok && !t.Former }) {
		return t, newRequestError(http.StatusForbidden, "the cluster does not know this token: it may belong to another "+
			"cluster, or not have reached %s yet: try again, or create another", s.self)
	}
	return t, nil
}

func (s *Server) assignNodeID(r *http.Request, body []byte) (any, error) {
	var req nodeIDRequest
	if err := record.Unmarshal(body, &req); err != nil {
		return nil, newRequestError(http.StatusBadRequest, "bad request: %v", err)
	}
	t, err := s.awaitToken(r.Context(), req.Token)
	if err != nil {
		return nil, err
	}
	reply := nodeIDReply{ID: req.RequestedID, Region: t.Token.Region}
	switch {
	case t.Token.Kind != record.TokenNode:
		_, _, err := s.checkToken(r.Context(), req.Token, nil, isNodeToken)
		return nil, err
	case t.Redeemed != nil && bytes.Equal(t.Redeemed.Public, req.PublicKey):
		if reply.ID = t.Redeemed.Node; req.RequestedID != "" && req.RequestedID != reply.ID {
			return nil, newRequestError(http.StatusConflict, "this token already registered this machine as %s: omit id, or set it to that name", reply.ID)
		}
		return reply, nil
	case req.RequestedID != "":
		return reply, s.checkNodeIDAvailable(req.RequestedID)
	}
	for i := range maxGeneratedNodeIDSuffix {
		reply.ID = perigee.NodeID(fmt.Sprintf("%s-%d", t.Token.Region, i+1))
		if !s.isNodeIDTaken(reply.ID) {
			return reply, nil
		}
	}
	return nil, newRequestError(http.StatusConflict, "%s-1 to %s-%d are taken: set an id in node.toml", t.Token.Region, t.Token.Region, maxGeneratedNodeIDSuffix)
}

func isNodeToken(k record.TokenKind) bool { return k == record.TokenNode }

func isUserToken(k record.TokenKind) bool {
	return k == record.TokenDeploy || k == record.TokenOperator
}

func (s *Server) isNodeIDTaken(id perigee.NodeID) bool {
	v := s.gossip.View()
	_, bound := s.gossip.NodeKey(id)
	return bound || v.Observed.Nodes[id] != nil || v.Desired.Revoked[id]
}

func (s *Server) checkNodeIDAvailable(id perigee.NodeID) error {
	if err := perigee.CheckLabel(string(id)); err != nil {
		return newRequestError(http.StatusBadRequest, "node id: %v", err)
	}
	if s.isNodeIDTaken(id) {
		return &requestError{
			status:      http.StatusConflict,
			nodeIDTaken: true,
			text: fmt.Sprintf(
				"the cluster has or had a node %q, and a name is bound to one key permanently: set another id in "+
					"node.toml, or leave it out", id),
		}
	}
	return nil
}

// signedRequestProofs holds a request's signatures and the TLS connection that they are bound to.
type signedRequestProofs struct {
	body, credentialProof, newKeyProof []byte
	conn                               tls.ConnectionState
}

// decodeUnverified decodes a signed request into req and returns its unverified proofs.
func decodeUnverified(r *http.Request, raw []byte, req any) (p signedRequestProofs, err error) {
	var env signedRequest
	if err := record.Unmarshal(raw, &env); err != nil {
		return p, newRequestError(http.StatusBadRequest, "bad request: %v", err)
	}
	if err := record.Unmarshal(env.Body, req); err != nil {
		return p, newRequestError(http.StatusBadRequest, "bad request: %v", err)
	}
	conn, ok := peerlink.TLSFrom(r.Context())
	if !ok {
		return p, newRequestError(http.StatusBadRequest, "this request requires a dedicated connection")
	}
	return signedRequestProofs{env.Body, env.Proof, env.KeySignature, conn}, nil
}
