package join

import (
	"crypto/ed25519"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee/internal/identity"
)

// renew handles a peer's POST /renew.
func (s *Server) renew(r *http.Request, raw []byte) (any, error) {
	var req renewRequest
	p, err := decodeSigned(r, raw, &req)
	if err != nil {
		return nil, err
	}
	if s.m.Signer == nil {
		return nil, refuse(http.StatusForbidden, "%s is not a signer", s.self)
	}
	if !s.renewals.Allow() {
		return nil, refuse(http.StatusTooManyRequests, "too many certificates are being renewed at once: try again in a few seconds")
	}
	chain, err := s.reissue(req.Chain, func(pub ed25519.PublicKey) error { return identity.CheckJoinProof(pub, p.conn, p.body, p.proof) })
	return renewReply{Chain: chain}, err
}

// reissue issues a certificate with the claims and key of an old one, which may have expired.
func (s *Server) reissue(old [][]byte, prove func(ed25519.PublicKey) error) ([][]byte, error) {
	claims, leaf, err := identity.VerifyNode(s.m.Identity.Root(), s.m.Genesis.Cluster, old, time.Time{})
	if err != nil {
		return nil, refuse(http.StatusForbidden, "renew: %v", err)
	}
	pub, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok {
		return nil, refuse(http.StatusForbidden, "renew: the certificate's key is not Ed25519")
	}
	if err := prove(pub); err != nil {
		return nil, refuse(http.StatusForbidden, "renew: the proof does not match the certificate's key")
	}
	if s.gossip.View().Desired.Revoked[claims.ID] {
		return nil, refuse(http.StatusForbidden, "renew: node %s was removed from the cluster: join again with a token and another id", claims.ID)
	}
	if key, bound := s.gossip.NodeKey(claims.ID); bound && !key.Equal(pub) {
		return nil, refuse(http.StatusForbidden, "renew: the name %s belongs to another machine's key: join again with a token and another id", claims.ID)
	}
	return s.m.Signer.IssueNode(s.m.Genesis.Cluster, claims, pub, s.gossip.IssueTime(s.m.Signer))
}
