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
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/internal/peerlink"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/node/control"
)

// ErrSuperseded says that the cluster was restored from a backup, without this node.
var ErrSuperseded = errors.New("the cluster was restored from a backup: delete this node's data directory, and join again")

const (
	standingEvery = 5 * time.Second  // between two questions
	standingMost  = 8                // nodes asked in one round
	refusedLong   = 20 * time.Second // before people are told: a peer may not know yet that this node joined
)

// RevocationCheck finds out why peers refuse this node. A node that was removed while it was cut off can't hear of
// it from gossip, since nobody takes a connection of it any more; so it asks over the join protocol, which
// takes anybody, and stores the signed record that it is shown. That record is the proof: a peer that only
// says so ends nobody. One whose cluster was restored from a backup meanwhile is shown the record that began
// the new epoch.
type RevocationCheck struct {
	m      *Membership
	gossip *gossip.Gossip
	addrs  func() []string // lists nodes that may know
	log    *slog.Logger

	refused chan struct{} // one place: a peer refused this node

	mu    sync.Mutex // guards the fields below
	since time.Time  // when the first refusal came after the last call that a peer answered; zero = they take one another
	why   error      // what asking them brought
	over  bool       // it is this node that refuses them, since their certificates are over by its clock
}

// NewRevocationCheck returns a check for a member; addrs lists nodes that may know.
func NewRevocationCheck(m *Membership, addrs func() []string, log *slog.Logger) *RevocationCheck {
	return &RevocationCheck{m: m, addrs: addrs, log: log, refused: make(chan struct{}, 1)}
}

// NoteCall looks at how a call to a peer ended. It does not block.
func (s *RevocationCheck) NoteCall(err error) {
	refused := errors.Is(err, peerlink.ErrIdentityRefused) || errors.Is(err, identity.ErrOtherCA)
	over := errors.Is(err, identity.ErrOver)
	if err != nil && !refused && !over {
		return
	}
	s.mu.Lock()
	s.over = over
	switch {
	case err == nil:
		s.since, s.why = time.Time{}, nil
	case s.since.IsZero():
		s.since = time.Now()
	}
	s.mu.Unlock()
	if !refused {
		return
	}
	select {
	case s.refused <- struct{}{}:
	default:
	}
}

// Run asks after refusals until ctx ends. Its error is ErrSuperseded.
func (s *RevocationCheck) Run(ctx context.Context, g *gossip.Gossip) error {
	s.gossip = g
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.refused:
		}
		err := s.learn(ctx)
		if errors.Is(err, ErrSuperseded) {
			return err
		}
		if err != nil && ctx.Err() == nil {
			s.log.Debug("failed to find out why peers reject this node", "err", err)
			s.mu.Lock()
			s.why = err
			s.mu.Unlock()
		}
		control.Pause(ctx, standingEvery)
	}
}

// Worries says that all peers refuse this node, and that none proved why, or that it refuses them.
func (s *RevocationCheck) Worries(now time.Time) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.since.IsZero() || now.Sub(s.since) < refusedLong {
		return nil
	}
	if s.over {
		return []string{fmt.Sprintf("this node's clock shows %s, at which time all peer certificates have expired, so "+
			"it cannot connect to any peer: correct the clock (NTP); if it is right, start a signer so that the "+
			"peers can renew their certificates", now.UTC().Format(time.RFC3339))}
	}
	if s.why == nil {
		return nil
	}
	return []string{fmt.Sprintf("all peers have rejected this node since %s, but none has proof that it was removed: "+
		"look for it in `perigee node ls` on another node; if it is not there, or the cluster was restored from a "+
		"backup, delete this node's data directory and join again (%v)",
		s.since.UTC().Format(time.RFC3339), s.why)}
}

// learn asks nodes until one answers, and stores what it shows. Without an error, that proves that this node was removed.
func (s *RevocationCheck) learn(ctx context.Context) error {
	errs := []error{errors.New("no peer responded")}
	for i, addr := range s.addrs() {
		if i == standingMost {
			break
		}
		reply, err := s.ask(ctx, addr)
		switch {
		case errors.Is(err, ErrSuperseded):
			return err
		case err == nil && len(reply.Records) == 0:
			return fmt.Errorf("%s says that this node is a member", addr)
		case err == nil:
			if err = s.gossip.Learn(ctx, reply.Records...); err == nil && s.gossip.View().Desired.Revoked[s.m.Identity.Claims().ID] {
				return nil
			}
			err = cmp.Or(err, errors.New("the peer reports that this node was removed, but the removal is not signed "+
				"by a known operator key"))
		}
		errs = append(errs, fmt.Errorf("%s: %w", addr, err))
	}
	return errors.Join(errs...)
}

func (s *RevocationCheck) ask(ctx context.Context, addr string) (reply standingReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, renewAsk)
	defer cancel()
	session, err := openRenewal(ctx, s.m.Identity.Root(), addr)
	if errors.Is(err, identity.ErrOtherCA) {
		err = s.successor(ctx, addr, err)
	}
	if err != nil {
		return reply, err
	}
	defer session.close()
	return reply, session.postSigned(ctx, "/standing", s.m.Identity.Key(), nil, standingRequest{Chain: s.m.Identity.Chain()}, &reply)
}

// successor returns ErrSuperseded if the node at the address is of a later epoch of this node's cluster, which
// an operator began, and other otherwise.
func (s *RevocationCheck) successor(ctx context.Context, addr string, other error) error {
	now, err := laterEpoch(ctx, addr, s.m.GenesisDigest, func(key ed25519.PublicKey) bool {
		p, ok := s.gossip.Person(record.KeyIDOf(key))
		return ok && p.Role == record.TokenOperator
	})
	if err != nil {
		return fmt.Errorf("%w; %w", other, err)
	}
	return fmt.Errorf("%w: the cluster is in epoch %d, and this node is in epoch %d", ErrSuperseded, now.Number, s.m.Epoch)
}

// standing shows the owner of a certificate, of any age, the records that ended its membership.
func (s *Server) standing(r *http.Request, raw []byte) (any, error) {
	var req standingRequest
	p, err := opened(r, raw, &req)
	if err != nil {
		return nil, err
	}
	if !s.renewals.Allow() {
		return nil, refuse(http.StatusTooManyRequests, "too many membership checks: try again in a few seconds")
	}
	claims, leaf, err := identity.VerifyNode(s.m.Identity.Root(), s.m.Genesis.Cluster, req.Chain, time.Time{})
	if err != nil {
		return nil, refuse(http.StatusForbidden, "membership check: %v", err)
	}
	key, ok := leaf.PublicKey.(ed25519.PublicKey)
	if !ok || identity.CheckJoinProof(key, p.conn, p.body, p.proof) != nil {
		return nil, refuse(http.StatusForbidden, "membership check: the proof does not match the certificate's key")
	}
	return standingReply{Records: s.gossip.Revocations(claims.ID, key)}, nil
}
