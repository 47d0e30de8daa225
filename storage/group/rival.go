package group

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/storage/replica"
)

// A leader can have two kinds of rival. One is in its own group, if either node has started from an old copy of its
// disk. The other is a group of the same generation, if both sides of a partition have founded the state.

// leadershipTerm returns the term that orders a leader among the other leaders of its group. A sole voter raises its term
// at each start without anybody's consent, so it counts from the change of membership that made it the sole voter.
func leadershipTerm(status replica.Status) uint64 {
	if status.Voters() == 1 {
		return status.VotersTerm
	}
	return status.Term
}

// leadsDespiteLaterLeader reports whether a replica leads although the Primary record h names a later leader of its group.
// Such a leader serves nothing until checkRivals has cleared it.
func leadsDespiteLaterLeader(h *perigee.Primary, g *replica.Group, self perigee.NodeID) bool {
	namesAnotherNode := h != nil && h.Node != self
	return namesAnotherNode && g.Reads() && namesLaterLeader(h, g.Status())
}

func namesLaterLeader(h *perigee.Primary, status replica.Status) bool {
	term := leadershipTerm(status)
	if term >= maxClaimTerm && status.Voters() > 1 { // the number says nothing, but a majority confirms each request
		return false
	}
	return IDOf(h) == status.Group && h.Number >= status.Group<<raftTermBits|min(term, maxClaimTerm)
}

// checkRivals returns nil if the nodes that a Primary record names have no copy that is more current than g. If one has, g is
// set aside. A majority of several voters needs no answer from them.
func (s *Service) checkRivals(ctx context.Context, g *replica.Group, h *perigee.Primary) error {
	for _, node := range []perigee.NodeID{h.Node, h.Standby} {
		if node == "" || node == s.cfg.Self.ID {
			continue
		}
		err := g.Compare(ctx, node)
		if errors.Is(err, replica.ErrForked) || (err != nil && g.Status().Voters() == 1) {
			return fmt.Errorf("compare with the copy on %s: %w", node, err)
		}
	}
	return nil
}

// namesOnlyMembers reports whether a replica knows the nodes in a Primary record as members. If not, it may have been removed
// while it was away, and must not take over.
func namesOnlyMembers(h *perigee.Primary, status replica.Status) bool {
	return status.Member(h.Node) != nil && (h.Standby == "" || status.Member(h.Standby) != nil)
}

func replacedPrimaryText(key Key, self perigee.NodeID, h *perigee.Primary) string {
	return fmt.Sprintf("%s does not serve its copy of the state of %s, which may be outdated because %s was the primary later: start or reconnect %[3]s, or if it is lost, accept this copy with `perigee state promote %[2]s --at %[1]s --force`",
		self, key, h.Node)
}

func generationOf(group uint64) uint64 { return group >> groupIDRandomBits }

// outweighs reports whether a replica holds out against another group with a higher ID, because only chance has made that ID
// higher and the replica's group has several nodes. Its leader then moves to the next generation if the rival is alone.
func outweighs(status replica.Status, rival uint64, self perigee.NodeID) bool {
	accompanied := slices.ContainsFunc(status.Members, func(m replica.Member) bool { return m.Node != self && (m.Current || m.Node == status.Leader) })
	hasSeveralNodes := status.Voters() > 1 || accompanied
	return generationOf(rival) == generationOf(status.Group) && status.HasData && hasSeveralNodes
}

// resistsInvitation implements replica.Config.Resists.
func (s *Service) resistsInvitation(name string, status replica.Status, group uint64) bool {
	return KeyNamed(name).Cell == 0 && outweighs(status, group, s.cfg.Self.ID) && !s.isSuperseded(s.cfg.View(), KeyNamed(name), status)
}

// supersedeLoneRival gives the group that g leads an ID above that of a lone node's group. All nodes follow the highest
// ID, so the two groups can never both give way.
func (s *Service) supersedeLoneRival(ctx context.Context, g *replica.Group) error {
	st, err := s.Open()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, failoverWait)
	defer cancel()
	generation := generationOf(g.Status().Group) + 1
	return st.Replicas.Renumber(ctx, g, newGroupID(generation), generation)
}
