package group

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/store"
)

// CellAt returns the existing cell for a jurisdiction's objects at a node. A cell whose own anchor is gone for good counts as
// that of its leader, so that replacing nodes does not use up the cells.
func CellAt(v *perigee.View, function string, anchor perigee.NodeID, j objectid.Jurisdiction) (found Key, ok bool) {
	directory, hasDirectory := Directory(v, function, j)
	for _, c := range Cells(v, function) {
		servesAsDirectory := c.Cell == 0 && hasDirectory && directory == 0
		if c.Jurisdiction != j && !servesAsDirectory {
			continue
		}

		switch {
		case c.Anchor == anchor:
			return c.Key, true
		case !ok && c.Leader == anchor && c.hasLostAnchor(v):
			found, ok = c.Key, true
		}
	}
	return found, ok
}

func (c Cell) hasLostAnchor(v *perigee.View) bool {
	_, allowed := mayStoreOn(v, c.Key, c.Anchor)
	return !allowed || v.Desired.Revoked[c.Anchor] || v.Observed.Nodes[c.Anchor] == nil
}

// CheckNewCell returns an error unless a function has a cell at an anchor, or the cluster's state lets it have one.
func CheckNewCell(v *perigee.View, function string, anchor perigee.NodeID, j objectid.Jurisdiction) error {
	if err := checkDirectory(v, function, j); err != nil {
		return err
	}
	if _, exists := CellAt(v, function, anchor, j); exists {
		return nil
	}
	if _, err := Primary(v, function); err != nil {
		return err
	}
	fn, p, key := v.Desired.Functions[function], v.Observed.Nodes[anchor], firstCell(function, j)
	switch {
	case fn == nil:
		return fmt.Errorf("there is no function %s", function)
	case p == nil:
		return fmt.Errorf("there is no node %.80s", anchor)
	case fn.Live.Manifest.Replication == perigee.ReplicationAsync:
		return asyncCellsError(function)
	case !isAvailable(v, p):
		return fmt.Errorf("%s is down, stopping or out of disk space: see `perigee node ls`", anchor)
	}
	if rule, ok := key.MayStore(v, p.NodeClaims); !ok {
		return fmt.Errorf("%s may not store these objects (%s)", anchor, rule)
	}
	if _, ok := Directory(v, function, j); !ok { // the jurisdiction's objects have no other place
		return nil
	}
	if isFull(registryOf(v, function)) {
		return fmt.Errorf("%s has reached the limit of %d cells: choose a node in `perigee objects cells %[1]s`", function, perigee.MaxCells)
	}
	if n := len(availableNodes(v, key)); n < 3 {
		return fmt.Errorf("another cell needs three nodes for automatic failover, but only %d that may store these objects are up: start or join another one", n)
	}
	return nil
}

// isFull reports whether a registry has perigee.MaxCells cells. Those with the same anchor and jurisdiction count once.
func isFull(r *perigee.CellRegistry) bool {
	if len(r.All()) < perigee.MaxCells {
		return false
	}
	places := map[cellRequest]bool{}
	for _, c := range activeCells(r) {
		places[cellRequest{anchor: c.Anchor, jurisdiction: objectid.Jurisdiction(c.Jurisdiction())}] = true
	}
	return len(places) >= perigee.MaxCells
}

func asyncCellsError(function string) error {
	return fmt.Errorf("the objects of %s stay at its primary, because it replicates asynchronously: deploy it with replication = %q", function, perigee.ReplicationSync)
}

// availableNodes returns the nodes that can take a replica of a group now.
func availableNodes(v *perigee.View, key Key) (nodes []*perigee.Peer) {
	for _, p := range v.Observed.Nodes {
		if _, ok := key.MayStore(v, p.NodeClaims); ok && isAvailable(v, p) {
			nodes = append(nodes, p)
		}
	}
	return nodes
}

// CommitLatency estimates the round trip that a write would wait for in a cell at an anchor.
func CommitLatency(v *perigee.View, function string, anchor perigee.NodeID, j objectid.Jurisdiction) time.Duration {
	p := v.Observed.Nodes[anchor]
	if p == nil {
		return 0
	}
	planner := memberPlanner{view: v, key: firstCell(function, j), self: p.NodeClaims}
	return planner.layoutAround(placement.PrimaryNode{ID: anchor, Region: p.Region}).WriteRTT
}

// anchorOf returns the node that should lead a group, and its region. For cell 0 that is the preferred primary.
func anchorOf(v *perigee.View, key Key, settings store.Settings) (_ perigee.NodeID, _ perigee.Region, ok bool) {
	if key.Cell != 0 {
		entry, ok := key.entry(v)
		return entry.Anchor, entry.Region, ok
	}
	fn, preferred := v.Desired.Functions[key.Function], perigee.NodeID(settings.Primary)
	region := cmp.Or(nodeRegion(v, preferred), settings.Region)
	if fn == nil || region == "" {
		return "", "", false
	}
	return preferred, region, true
}

// nodeRegion returns "" for a node that is unknown or was removed.
func nodeRegion(v *perigee.View, id perigee.NodeID) perigee.Region {
	if p := v.Observed.Nodes[id]; p != nil {
		return p.Region
	}
	return ""
}

// preferredAfterFork returns the preferred primary of a copy on this node that becomes a new group. That is this node, unless
// it only stands in for a lost primary in another region: the users are still there.
func (s *Service) preferredAfterFork(key Key, settings store.Settings, wasAside bool) (string, perigee.Region) {
	v := s.cfg.View()
	anchor, region, ok := anchorOf(v, key, settings)
	isLost := ok && !isAvailable(v, v.Observed.Nodes[anchor])
	standsIn := isLost && key.Cell == 0 && !wasAside
	if standsIn && region != s.cfg.Self.Region && settings.Chooser == store.ChosenAutomatically {
		return string(anchor), region
	}
	return string(s.cfg.Self.ID), s.cfg.Self.Region
}

// nearAnchor returns the candidate that should lead a group: its anchor, or else a node in the anchor's region. An
// operator's choice stands while that node is a candidate.
func (p memberPlanner) nearAnchor(candidates []replicaCandidate) (replicaCandidate, bool) {
	isChosen := func(c replicaCandidate) bool { return string(c.ID) == p.status.Settings.Primary }
	if p.anchor == "" || (p.status.Settings.Chooser == store.ChosenByOperator && slices.ContainsFunc(candidates, isChosen)) {
		return replicaCandidate{}, false
	}

	near := slices.DeleteFunc(slices.Clone(candidates), func(c replicaCandidate) bool {
		isFar := c.ID != p.anchor && c.Region != p.anchorRegion
		return c.unreachableOrDiskFull || c.avoided || isFar
	})
	if len(near) == 0 {
		return replicaCandidate{}, false
	}

	return slices.MinFunc(near, func(a, b replicaCandidate) int {
		return cmp.Or(
			compareBool(a.ID != p.anchor, b.ID != p.anchor),
			compareBool(a.ID != p.self.ID, b.ID != p.self.ID),
			compareBool(!a.isMember, !b.isMember),
			p.compareDistance(p.self, a, b))
	}), true
}

// isCloserToAnchor reports whether a candidate would keep a group in the region of its preferred leader, where this node
// does not.
func (p memberPlanner) isCloserToAnchor(c, preferred replicaCandidate) bool {
	return p.anchor != "" && c.Region == preferred.Region && p.self.Region != preferred.Region
}

// nearerStandIn returns the candidate that is nearest to the anchor of cell 0, if it is clearly nearer than this node, and
// otherwise "". An election ignores distances, so it may have chosen the farthest voter.
func (p memberPlanner) nearerStandIn(chosen []replicaCandidate, isReady func(replicaCandidate) bool) (nearest perigee.NodeID) {
	const minGain = 20 * time.Millisecond // less is not worth another handover
	if p.key.Cell != 0 || p.anchor == "" {
		return ""
	}
	if preferred := chosen[0]; preferred.canLead && preferred.Region == p.anchorRegion {
		return ""
	}

	shortest := estimateRTT(p.view, p.anchorRegion, p.self.Region) - minGain
	for _, c := range chosen {
		if rtt := estimateRTT(p.view, p.anchorRegion, c.Region); rtt < shortest && isReady(c) && !c.avoided {
			nearest, shortest = c.ID, rtt
		}
	}
	return nearest
}
