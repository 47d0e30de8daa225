package join

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// ErrSuperseded means that the cluster was restored from a backup and this node belongs to the old epoch.
var ErrSuperseded = errors.New("the cluster was restored from a backup without this node")

const (
	removalCheckInterval      = 5 * time.Second  // minimum interval between checks
	maxPeersPerRemovalCheck   = 8                // peers that are asked per round whether this node was removed
	peerRejectionWarningDelay = 20 * time.Second // delay before warning, since a peer may not know yet that this node joined
)

// RevocationCheck finds out why peers reject this node. A node that was removed during a partition cannot learn of it
// through gossip, because peers reject its connections. It therefore asks over the join protocol, which is open to
// anyone, and stores the signed removal record. A peer's claim without that record has no effect. If the cluster was
// restored from a backup, the proof is the new epoch's genesis record.
type RevocationCheck struct {
	membership *Membership
	gossip     *gossip.Gossip
	peerAddrs  func() []string // lists the peers to query
	log        *slog.Logger

	rejectedByPeer chan struct{} // capacity 1; signals that a peer rejected this node

	mu                   sync.Mutex // guards the fields below
	rejectedByPeersSince time.Time  // first rejection since the last successful call; zero if there is none
	lastCheckErr         error      // result of the last check
	peerCertsExpired     bool       // by this node's clock, the peers' certificates have expired
}

// NewRevocationCheck returns a RevocationCheck that queries the peers listed by addrs.
func NewRevocationCheck(m *Membership, addrs func() []string, log *slog.Logger) *RevocationCheck {
	return &RevocationCheck{membership: m, peerAddrs: addrs, log: log, rejectedByPeer: make(chan struct{}, 1)}
}

// NoteCall records the result of a call to a peer. It does not block.
func (s *RevocationCheck) NoteCall(err error) {
	refused := errors.Is(err, peerlink.ErrIdentityRefused) || errors.Is(err, identity.ErrUnknownCA)
	over := errors.Is(err, identity.ErrCertExpired)
	if err != nil && !refused && !over {
		return
	}
	s.mu.Lock()
	s.peerCertsExpired = over
	switch {
	case err == nil:
		s.rejectedByPeersSince, s.lastCheckErr = time.Time{}, nil
	case s.rejectedByPeersSince.IsZero():
		s.rejectedByPeersSince = time.Now()
	}
	s.mu.Unlock()
	if !refused {
		return
	}
	select {
	case s.rejectedByPeer <- struct{}{}:
	default:
	}
}

// Run queries peers after each rejection, until ctx is canceled. The only error that it returns is ErrSuperseded.
func (s *RevocationCheck) Run(ctx context.Context, g *gossip.Gossip) error {
	s.gossip = g
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.rejectedByPeer:
		}
		err := s.fetchRevocation(ctx)
		if errors.Is(err, ErrSuperseded) {
			return err
		}
		if err != nil && ctx.Err() == nil {
			s.log.Debug("failed to find out why peers reject this node", "err", err)
			s.mu.Lock()
			s.lastCheckErr = err
			s.mu.Unlock()
		}
		backoff.Sleep(ctx, removalCheckInterval)
	}
}

// Worries returns a warning if all peers reject this node without proof of its removal, or if this node rejects all
// peers.
func (s *RevocationCheck) Worries(now time.Time) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rejectedByPeersSince.IsZero() || now.Sub(s.rejectedByPeersSince) < peerRejectionWarningDelay {
		return nil
	}
	if s.peerCertsExpired {
		return []string{fmt.Sprintf("this node's clock shows %s, at which time all peer certificates have expired, so "+
			"it cannot connect to any peer: correct the clock (NTP); if it is right, start a signer so that the "+
			"peers can renew their certificates", now.UTC().Format(time.RFC3339))}
	}
	if s.lastCheckErr == nil {
		return nil
	}
	return []string{fmt.Sprintf("all peers have rejected this node since %s, but none has proof that it was removed: "+
		"look for it in `perigee node ls` on another node; if it is not there, or the cluster was restored from a "+
		"backup, stop this node, save its data with `perigee node export FILE`, and join again with an empty data directory (%v)",
		s.rejectedByPeersSince.UTC().Format(time.RFC3339), s.lastCheckErr)}
}

// fetchRevocation queries peers until one responds and stores the records that it returns. A nil error means that they
// prove this node's removal.
func (s *RevocationCheck) fetchRevocation(ctx context.Context) error {
	errs := []error{errors.New("no peer responded")}
	for i, addr := range s.peerAddrs() {
		if i == maxPeersPerRemovalCheck {
			break
		}
		reply, err := s.queryPeer(ctx, addr)
		switch {
		case errors.Is(err, ErrSuperseded):
			return err
		case err == nil && len(reply.Records) == 0:
			return fmt.Errorf("peer %s reports that this node is still a member", addr)
		case err == nil:
			if err = s.gossip.Learn(ctx, reply.Records...); err == nil && s.gossip.View().Desired.Revoked[s.membership.Identity.Claims().ID] {
				return nil
			}
			err = cmp.Or(err, errors.New("the peer reports that this node was removed, but the removal is not signed "+
				"by a known operator key"))
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return errors.Join(errs...)
}

func (s *RevocationCheck) queryPeer(ctx context.Context, addr string) (reply membershipReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	session, err := openRenewalSession(ctx, s.membership.Identity.Root(), addr)
	if errors.Is(err, identity.ErrUnknownCA) {
		err = s.checkClusterRestored(ctx, addr, err)
	}
	if err != nil {
		return reply, err
	}
	defer session.close()
	err = session.postSigned(ctx, "/standing", s.membership.Identity.Key(), nil, membershipRequest{Chain: s.membership.Identity.Chain()}, &reply)
	return reply, err
}

// checkClusterRestored returns ErrSuperseded if the node at addr belongs to a later epoch of this cluster that a known
// operator started. Otherwise it wraps the error other.
func (s *RevocationCheck) checkClusterRestored(ctx context.Context, addr string, other error) error {
	now, err := fetchLaterEpoch(ctx, addr, s.membership.GenesisDigest, func(key ed25519.PublicKey) bool {
		p, ok := s.gossip.Person(record.KeyIDOf(key))
		return ok && p.Role == record.TokenOperator
	})
	if err != nil {
		return fmt.Errorf("%w; %w", other, err)
	}
	genesis, err := record.Decode(now.Raw)
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: the cluster is in epoch %d since %s, and this node is in epoch %d and ran until %s, so it may have the only copy of newer writes: "+
		"keep its data directory, save them with `perigee node export FILE`, and load them with `perigee restore FILE --function NAME`; "+
		"then join again with an empty data directory; if the restore was a mistake, stop the node at %s and start this one again",
		ErrSuperseded, now.Number, genesis.HLC.Time().UTC().Format(time.RFC3339), s.membership.Epoch, time.Now().UTC().Format(time.RFC3339), addr)
}

// handleMembershipCheck returns the records that removed the requesting node, whose certificate may have expired.
func (s *Server) handleMembershipCheck(r *http.Request, raw []byte) (any, error) {
	var req membershipRequest
	p, err := decodeUnverified(r, raw, &req)
	if err != nil {
		return nil, err
	}
	if !s.renewalRateLimiter.Allow() {
		return nil, newRequestError(http.StatusTooManyRequests, "too many membership checks: try again in a few seconds")
	}
	claims, leaf, err := identity.VerifyNode(s.membership.Identity.Root(), s.membership.Genesis.Cluster, req.Chain, time.Time{})
	if err != nil {
		return nil, newRequestError(http.StatusForbidden, "membership check: %v", err)
	}
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok || identity.CheckJoinProof(key, p.conn, p.body, p.credentialProof) != nil {
		return nil, newRequestError(http.StatusForbidden, "membership check: the proof does not match the certificate's key")
	}
	return membershipReply{Records: s.gossip.Revocations(claims.ID, key)}, nil
}
