package group

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

const (
	leaderPollInterval = 10 * time.Millisecond
	// electionWait is how long Promote gives the remaining voters to elect a primary by themselves.
	electionWait = 5 * time.Second
)

// HandOn transfers the leadership of all Raft groups to other nodes before this node stops. The leadership moves back
// after the node restarts.
func (s *Service) HandOn(ctx context.Context) {
	s.shuttingDown.Store(true)
	st := s.storage.Load()
	if st == nil {
		return
	}
	defer st.Replicas.EndLeases(ctx)
	st.Replicas.Replan()
	for _, g := range st.Replicas.Groups() {
		for !s.mayStop(g) {
			if !backoff.Sleep(ctx, leaderPollInterval) {
				s.log.Warn("stopping while still the primary of a function's state", "function", g.Name())
				break
			}
		}
	}
}

// mayStop reports whether this node can shut down now: either the Raft group no longer needs it, or no other node could
// take over.
func (s *Service) mayStop(g *replica.Group) bool {
	v, status, self := s.cfg.View(), g.Status(), s.cfg.Self.ID
	if status.IsLeader {
		leader := s.planMembers(KeyOf(g), status).Leader
		return leader == "" || leader == self
	}

	h, me := KeyOf(g).LatestPrimary(v), status.Member(self)
	switch {
	case h == nil || me == nil:
		return true
	case status.Fault != nil || s.CellReplica(v, KeyOf(g)) != g:
		return true
	case status.Leader == "":
		return h.Node != self || time.Since(status.Leaderless) > primaryDownWait
	}

	// A standby that is taking over needs this node's vote to complete the change.
	voteIsNeeded := me.Voter && status.Voters() == 2
	isNeeded := h.Node == self || voteIsNeeded
	return !isNeeded || !isAvailable(v, v.Observed.Nodes[status.Leader])
}

// Promote makes this node's copy of a function's state the primary without the consent of the other replicas. It is for
// a lost primary without automatic failover, and for a lost majority. Writes that only other replicas have are set aside
// on their disks. Without force, Promote does nothing if the group has a working primary, and refuses a copy that is
// known to be incomplete.
func (s *Service) Promote(ctx context.Context, key Key, force bool) error {
	if err := s.promote(ctx, key, force); err != nil {
		return fmt.Errorf("promote the state of %s: %w", key, err)
	}
	return nil
}

// promote makes this node the primary by founding a new group from its copy. A damaged or possibly outdated copy needs
// force.
func (s *Service) promote(ctx context.Context, key Key, force bool) error {
	self, h := s.cfg.Self.ID, key.LatestPrimary(s.cfg.View())
	if err := s.checkPromotable(key, h); err != nil {
		return err
	}

	st, err := s.AwaitStorage(ctx)
	if err != nil {
		return err
	}
	if err := s.EnsureOpen(key); err != nil {
		return err
	}

	// g is also nil if a newer group has superseded this node's replica.
	g := s.CellReplica(s.cfg.View(), key)
	var damaged []replica.Stored // they could not be started
	if g == nil && h.Node == self {
		damaged = damagedCopies(st, key.String())
	}

	hasCopy := len(damaged) > 0 || (g != nil && g.Status().HasData)
	if !hasCopy {
		if key.Cell != 0 {
			return fmt.Errorf("%s has no copy of this cell: choose a node that `perigee state ls %s` lists for it", self, key.Function)
		}
		// The only copy that this node can still have is in the format of an earlier release.
		return s.legacy.Promote(ctx, st, key.Function, h, force)
	}

	// A damaged or outdated copy may lack writes. An intact one needs no promotion while its group has a primary.
	switch {
	case len(damaged) > 0 || errors.Is(g.Status().Fault, store.ErrDamaged):
		if !force {
			return fmt.Errorf("the copy on %s is damaged: --force keeps the keys that are still readable", self)
		}
	case leadsDespiteLaterLeader(h, g, self):
		// This replica considers itself the leader, but the Primary record names a later leader of the same group.
		if !force {
			return fmt.Errorf("the copy on %s may be outdated, because %s was the primary later: --force promotes it anyway", self, h.Node)
		}
	case s.hasWorkingPrimary(ctx, g, force):
		return nil
	}

	// The copy becomes a new group, whose higher generation supersedes the old one.
	generation, lostKeys := s.nextGeneration(st, key), 0
	if g == nil { // salvage the newest of the damaged copies
		lostKeys, err = st.Replicas.Reinstate(damaged[len(damaged)-1], newGroupID(generation), generation, replica.ReinstateOptions{})
	} else {
		lostKeys, err = st.Replicas.Promote(key.String(), newGroupID(generation), generation)
	}
	if err != nil {
		return err
	}

	s.log.Warn("this node was promoted to the primary of a function's state", "function", key.String(), "before", h.Node, "unreadable_keys", lostKeys)
	s.AnnounceNewGroup(ctx, key)
	return nil
}

// checkPromotable returns an error if the state does not exist, or this node may not store it. h is its latest Primary record.
func (s *Service) checkPromotable(key Key, h *perigee.Primary) error {
	// For a cell without a primary, Primary says why, for example that there is no such cell. Its errors about an existing
	// primary are ignored, because a promotion is meant to replace that node.
	if known, err := key.Primary(s.cfg.View()); known == nil && key.Cell != 0 {
		return err
	}
	if h == nil {
		return errors.New("the function has no state")
	}

	// The placement rules do not stop a node that is already the primary or has a replica.
	if rule, ok := key.MayStore(s.cfg.View(), s.cfg.Self); !ok && h.Node != s.cfg.Self.ID && s.CellReplica(s.cfg.View(), key) == nil {
		return fmt.Errorf("node %s may not store this state: %s", s.cfg.Self.ID, rule)
	}
	return nil
}

// nextGeneration returns a generation that supersedes every group of a function that this node knows.
func (s *Service) nextGeneration(st *Storage, key Key) uint64 {
	generation := max(NextGeneration(key.LatestPrimary(s.cfg.View())), firstGeneration(s.cfg.View(), key))
	if g := st.Replicas.Group(key.String()); g != nil {
		return max(generation, generationOf(g.Status().Group)+1)
	}
	return generation
}

// hasWorkingPrimary reports whether a promotion is unnecessary. With force, only this node counts as a primary.
func (s *Service) hasWorkingPrimary(ctx context.Context, g *replica.Group, force bool) bool {
	s.hastenMembers(KeyOf(g))
	for began := time.Now(); ; {
		status := g.Status()
		if status.IsLeader {
			probe, cancel := context.WithTimeout(ctx, primaryDownWait)
			err := g.Barrier(probe)
			cancel()
			if err == nil {
				return true
			}
		} else if force || (status.Voters() == 1 && status.Leader != s.cfg.Self.ID) {
			return false
		} else if status.Leader != "" && g.Confirmed().After(began) {
			return true
		}
		if time.Since(began) > electionWait || !backoff.Sleep(ctx, leaderPollInterval) {
			return ctx.Err() != nil
		}
	}
}

// serveStandbyTakeover promotes a standby at the request of its primary, whose own copy is lost or damaged. That cannot
// leave two primaries.
func (s *Service) serveStandbyTakeover(r *http.Request, peer perigee.NodeClaims) (*http.Response, error) {
	key := KeyIn(r)
	v := s.cfg.View()
	h, g := key.LatestPrimary(v), s.CellReplica(v, key)
	if h == nil || g == nil || h.Node != peer.ID {
		return respondWithOutcome(r, errors.New("this node is not the standby"))
	}
	if status := g.Status(); status.Voters() != 1 || status.Member(peer.ID) == nil || !status.Member(peer.ID).Voter {
		return respondWithOutcome(r, errors.New("no promotion is needed: the replicas elect a new primary automatically"))
	}
	if applied, err := strconv.ParseUint(r.URL.Query().Get("applied"), 10, 64); err != nil || g.Status().Applied < applied {
		return respondWithOutcome(r, errors.New("the standby lacks writes that the primary's damaged copy has"))
	}
	if status := g.Status(); status.Abstains || (r.URL.Query().Get("applied") == "0" && s.replicatesAsync(v, key, status)) {
		return respondWithOutcome(r, errors.New("the standby may lack acknowledged writes"))
	}
	return respondWithOutcome(r, s.Promote(r.Context(), key, false))
}

func (s *Service) servePromote(r *http.Request, _ perigee.NodeClaims) (*http.Response, error) {
	return respondWithOutcome(r, s.Promote(r.Context(), KeyIn(r), r.URL.Query().Get("force") != ""))
}

func respondWithOutcome(r *http.Request, err error) (*http.Response, error) {
	if err != nil {
		return nil, Errorf(http.StatusConflict, "%v", err)
	}
	return Respond(r, http.StatusNoContent, http.Header{}, nil), nil
}
