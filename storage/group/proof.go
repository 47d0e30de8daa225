package group

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/reqctx/scope"
	"github.com/perigee-edge/perigee/storage/replica"
)

// One proof of leadership serves all kinds of storage until the guest's next input, which its Scope counts. Package replica
// explains why that is safe. Route carries the proof in headers. A Kind with CarriesProofs uses BeginProof instead.

const (
	// proofLifetime is the replica.ProofCache.Lifetime of guests.
	proofLifetime = time.Second
	// voteWait is how long a request waits for this node's replica, which may be writing to a slow disk.
	voteWait = 10 * time.Millisecond

	// headerProof has an offer in a forwarded call, and a replica.Confirmation in its response. Both are JSON.
	headerProof = "Perigee-Proof"
)

// offer is the proof that comes with a call.
type offer struct {
	Proof replica.Proof `json:"proof,omitzero"`
	// MayVote says that the call would have a vote if the caller's region had a voter. Only planning uses it.
	MayVote bool `json:"may_vote,omitempty"`
	// MayLease says that the call would be leased on the primary, and Follows that its function can run there. Only planning uses them.
	MayLease bool `json:"may_lease,omitempty"`
	Follows  bool `json:"follows,omitempty"`
}

// ShareProofs lets one proof serve all of the request's reads until its next input. vote is the result of Service.Vote
// at the request's gateway, or "". It must be called before the Session is used.
func (s *Session) ShareProofs(vote string) {
	s.sharesProofs, s.gatewayVote = true, decodeJSON[replica.Vote](vote)
}

// QuorumRounds returns how often the request has waited for the primary's replicas. Concurrent waits count once.
func (s *Session) QuorumRounds() int {
	if s != nil && s.guest.Load().AwaitedLease() {
		return s.roundsOfCalls() + 1
	}
	return s.roundsOfCalls()
}

func (s *Session) roundsOfCalls() int {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rounds
}

// Vote returns this node's vote for a request that has arrived, or "" if it has none.
func (s *Service) Vote(ctx context.Context, function string) string {
	if v := s.vote(ctx, function); v != (replica.Vote{}) {
		return encodeJSON(v)
	}
	return ""
}

func (s *Service) vote(ctx context.Context, function string) replica.Vote {
	g := s.ReplicaOf(s.cfg.View(), function)
	if g == nil || g.Reads() || g.Status().Leader == "" {
		return replica.Vote{}
	}
	if s.hasTwin() { // the copy may have voted for a successor
		return replica.Vote{}
	}
	ctx, cancel := context.WithTimeout(ctx, voteWait)
	defer cancel()
	return g.Vote(ctx)
}

// guestProofs is the scope.Resource with a guest's proof.
type guestProofs struct{ replica.ProofCache }

func (*guestProofs) Close() {}

type guestProofsKey struct{}

// proofsOf returns the proofs of the guest that runs with ctx, or nil.
func proofsOf(ctx context.Context) *guestProofs {
	sc := scope.From(ctx)
	if sc == nil {
		return nil
	}
	p, _ := sc.Resource(guestProofsKey{}, func() scope.Resource {
		p := &guestProofs{replica.ProofCache{Lifetime: proofLifetime}}
		if s, ok := ctx.Value(sessionKey{}).(*Session); ok && s.depth == perigee.DepthFrom(ctx) { // a callee without state inherits the Session
			p.Seed(s.function, s.gatewayVote)
		}
		return p
	}).(*guestProofs)
	return p
}

// Observations returns a number that changes whenever the guest that runs with ctx has had an input or an answer from storage.
func Observations(ctx context.Context) uint64 {
	if p := proofsOf(ctx); p != nil {
		return scope.From(ctx).Inputs() + p.Answers()
	}
	return 0
}

// ProofUse is a guest's call to a primary.
type ProofUse struct {
	Proof replica.Proof // for replica.Group.Prove at the primary

	proofs  *guestProofs // nil without a guest
	use     replica.ProofUse
	session *Session
	rounds  int // of the session, when the call began
}

// BeginProof starts a call of the guest that runs with ctx. If the call needs a proof and the guest has none, this node
// adds its own vote. The caller must clear Proof.Leases for a write transaction.
func (s *Service) BeginProof(ctx context.Context, function string, needed bool) ProofUse {
	u := ProofUse{proofs: proofsOf(ctx), session: SessionOf(ctx, function)}
	u.rounds = u.session.roundsOfCalls()
	if u.proofs != nil {
		u.use = u.proofs.Begin(function, scope.From(ctx).Inputs())
		u.Proof = u.use.Proof
	}
	if !needed {
		return u
	}

	if u.Proof == (replica.Proof{}) && u.session != nil && u.session.sharesProofs {
		u.Proof.Vote = s.vote(ctx, function)
	}
	u.Proof.Leases = u.session.leasesOf(ctx)
	return u
}

// BeginCellProof is BeginProof for any cell. Only cell 0 takes votes.
func (s *Service) BeginCellProof(ctx context.Context, key Key, needed bool) ProofUse {
	if key.Cell == 0 {
		return s.BeginProof(ctx, key.Function, needed)
	}

	u := s.BeginProof(ctx, key.String(), false)
	if needed {
		u.Proof.Leases = SessionOf(ctx, key.Function).leasesOf(ctx)
	}
	return u
}

// End must be called before the guest learns anything from the call. c is zero unless a primary has answered.
func (u ProofUse) End(c replica.Confirmation) {
	if u.proofs != nil {
		u.proofs.End(u.use, c)
	}
	if s := u.session; s != nil && c.Waited {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.rounds = max(s.rounds, u.rounds+1)
	}
}

// routeWithProof is routeToPrimary for a call that may come from a guest. session may be nil.
func (s *Service) routeWithProof(c *Call, session *Session) (*http.Response, error) {
	ctx, shares := c.Request.Context(), session != nil && session.sharesProofs
	if sc := scope.From(ctx); shares && sc != nil {
		c.offer.MayVote = session.caller.EachOperation || sc.Inputs() == 0
	}
	if session.leasesOf(ctx) != nil && !c.Strict {
		c.offer.MayLease, c.offer.Follows = true, !session.caller.EachOperation
	}
	if c.Kind.CarriesProofs {
		resp, err := s.routeToPrimary(c)
		takeConfirmation(resp)
		return resp, err
	}
	if proofs, ok := ctx.Value(loopProofKey{}).(*replica.ProofCache); ok && scope.From(ctx) == nil {
		return s.routeWithLoopProof(c, proofs)
	}
	use := s.BeginProof(ctx, c.Function, c.ReadOnly)
	if shares {
		c.offer.Proof = use.Proof
	}
	c.offer.Proof.Leases = use.Proof.Leases
	if c.Strict {
		c.offer.Proof.Leases = nil
	}
	resp, err := s.routeToPrimary(c)
	confirmation := c.confirmationIn(resp)
	if !shares {
		confirmation.Leader = replica.Leadership{}
	}
	use.End(confirmation)
	return resp, err
}

// confirmationIn returns the confirmation of a call that has ended, whether this node or another has served it.
func (c *Call) confirmationIn(resp *http.Response) replica.Confirmation {
	if remote, ok := takeConfirmation(resp); ok {
		return remote
	}
	return c.confirmation
}

// takeConfirmation removes the confirmation from a response, which may be nil.
func takeConfirmation(resp *http.Response) (replica.Confirmation, bool) {
	if resp == nil {
		return replica.Confirmation{}, false
	}
	text := resp.Header.Get(headerProof)
	resp.Header.Del(headerProof)
	return decodeJSON[replica.Confirmation](text), text != ""
}

// Prove is the Barrier before a read in Kind.Serve. It takes no round trip if the call has brought a proof.
func (c *Call) Prove(ctx context.Context, g *replica.Group) (err error) {
	c.confirmation, err = g.Prove(ctx, c.offer.Proof)
	return err
}

// Committed tells the caller that Kind.Serve has committed a write, which is a proof.
func (c *Call) Committed(g *replica.Group) { c.confirmation = g.Committed(c.confirmation.Leader) }

// Confirmed records the Confirmation that a Kind with CarriesProofs sends, so that planning counts it. It must be called
// before Kind.Serve returns.
func (c *Call) Confirmed(confirmation replica.Confirmation) { c.confirmation = confirmation }

// WillCommit makes planning count a ReadOnly call as a write, because it begins a write transaction.
func (c *Call) WillCommit() { c.willCommit = true }

// serveInOneTerm calls Kind.Serve, and leaves its Confirmation in the call.
func serveInOneTerm(ctx context.Context, g *replica.Group, c *Call) (*http.Response, error) {
	c.confirmation = replica.Confirmation{Leader: g.Leadership()}
	resp, err := c.Kind.Serve(ctx, g, c)
	if c.confirmation.Leader == g.Leadership() {
		return resp, err
	}
	c.confirmation.Leader = replica.Leadership{}
	if c.Kind.CarriesProofs || !c.ReadOnly || c.offer.Proof == (replica.Proof{}) {
		return resp, err
	}
	if resp != nil {
		resp.Body.Close()
	}
	return nil, replica.ErrNotLeader
}

// confirmedError is a StatusError, such as that for a missing key, whose response has a headerProof.
type confirmedError struct {
	error
	header string
}

func (e confirmedError) Unwrap() error { return e.error }

func encodeJSON(v any) string {
	text, _ := json.Marshal(v) // only numbers and booleans
	return string(text)
}

// decodeJSON returns the zero value for invalid text.
func decodeJSON[T any](text string) (zero T) {
	var v T
	if text == "" || json.Unmarshal([]byte(text), &v) != nil {
		return zero
	}
	return v
}
