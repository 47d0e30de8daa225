package group

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/machine"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Every write waits for the primary's disk, but only for the faster of two followers. A node with a slow disk therefore keeps
// its replicas, and avoids leading.

// disksOf returns the speeds of the disks of a group's members.
func (s *Service) disksOf(status replica.Status) map[perigee.NodeID]machine.DiskSpeed {
	disks := map[perigee.NodeID]machine.DiskSpeed{}
	if st := s.storage.Load(); st != nil {
		for _, m := range status.Members {
			disks[m.Node] = st.Replicas.DiskOf(m.Node)
		}
	}
	return disks
}

// withoutSlowDisks clears canLead so that a slow leader hands over to a clearly faster member. Otherwise, it keeps the
// leadership away from members that were recently slow, unless no other node can lead or an operator is moving it.
func (p memberPlanner) withoutSlowDisks(chosen []replicaCandidate) []replicaCandidate {
	isFaster := func(c replicaCandidate) bool {
		return c.canLead && !c.avoided && p.disks[c.ID].Outpaces(p.disks[p.self.ID])
	}
	if slices.ContainsFunc(chosen, isFaster) {
		return restrictLeaders(chosen, isFaster)
	}

	return restrictLeaders(chosen, func(c replicaCandidate) bool {
		return c.ID == p.self.ID || p.moving || !p.disks[c.ID].Unreliable
	})
}

// checkDisk refuses a move to a member that would hand the leadership on again.
func (s *Service) checkDisk(status replica.Status, to perigee.NodeID) error {
	disks := s.disksOf(status)
	for _, m := range status.Members {
		if m.Current && disks[m.Node].Outpaces(disks[to]) {
			return fmt.Errorf("the disk of %s is much slower than that of %s: see `perigee status`", to, m.Node)
		}
	}
	return nil
}
