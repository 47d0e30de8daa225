package group

import (
	"context"
	"net/http"

	"github.com/perigee-edge/perigee/storage/replica"
)

type loopProofKey struct{}

// WithLoopProof returns a context for a background loop whose reads share one proof of leadership for up to a second,
// instead of waiting for a quorum each. They still go to the primary and see all its writes. But for that second, a
// primary that was replaced without noticing may answer them, so the caller must tolerate repeated work.
func WithLoopProof(ctx context.Context) context.Context {
	return context.WithValue(ctx, loopProofKey{}, &replica.ProofCache{Lifetime: proofLifetime})
}

// routeWithLoopProof is routeToPrimary for a call whose context comes from WithLoopProof.
func (s *Service) routeWithLoopProof(c *Call, proofs *replica.ProofCache) (*http.Response, error) {
	use := proofs.Begin(c.Function, 0)
	c.offer.Proof = use.Proof

	resp, err := s.routeToPrimary(c)
	proofs.End(use, c.confirmationIn(resp))
	return resp, err
}
