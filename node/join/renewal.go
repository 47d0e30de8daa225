package join

import (
	"crypto/ed25519"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/cluster/identity"
)

// handleRenew handles a peer's POST /renew.
func (s *Server) handleRenew(r *http.Request, raw []byte) (any, error) {
	var req renewRequest
	p, err := decodeUnverified(r, raw, &req)
	if err != nil {
		return nil, err
	}
	if s.membership.Signer == nil {
		return nil, newRequestError(http.StatusForbidden, "%s is not a signer", s.self)
	}
	if !s.renewalRateLimiter.Allow() {
		return nil, newRequestError(http.StatusTooManyRequests, "too many certificates are being renewed at once: try again in a few seconds")
	}
	chain, err := s.reissueCertificate(req.Chain, func(pub ed25519.PublicKey) error {
		return identity.CheckJoinProof(pub, p.conn, p.body, p.credentialProof)
	})
	return renewReply{Chain: chain}, err
}

// reissueCertificate issues a certificate with the claims and key of an old one, which may have expired.
func (s *Server) reissueCertificate(old [][]byte, prove func(ed25519.PublicKey) error) ([][]byte, error) {
	claims, leaf, err := identity.VerifyNode(s.membership.Identity.Root(), s.membership.Genesis.Cluster, old, time.Time{})
	if err != nil {
		return nil, newRequestError(http.StatusForbidden, "renew: %v", err)
	}
	pub, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return nil, newRequestError(http.StatusForbidden, "renew: the certificate's key is not Ed25519")
	}
	if err := prove(pub); err != nil {
		return nil, newRequestError(http.StatusForbidden, "renew: the proof does not match the certificate's key")
	}
	if s.gossip.View().Desired.Revoked[claims.ID] {
		return nil, newRequestError(http.StatusForbidden, "renew: node %s was removed from the cluster: join again with a token and another id", claims.ID)
	}
	if key, bound := s.gossip.NodeKey(claims.ID); bound && !key.Equal(pub) {
		return nil, newRequestError(http.StatusForbidden, "renew: the name %s belongs to another machine's key: join again with a token and another id", claims.ID)
	}
	return s.membership.Signer.IssueNode(s.membership.Genesis.Cluster, claims, pub, s.gossip.IssueTime(s.membership.Signer))
}
