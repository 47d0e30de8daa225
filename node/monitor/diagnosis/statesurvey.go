package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// StateSurvey combines the nodes' reports about their replicas. The cluster's records name only the primary and one
// other replica, and a single node cannot tell a lost majority from an election. Its methods do no I/O. In place of a
// function, they accept the name of a further cell, such as chat@3.
type StateSurvey struct {
	View    *perigee.View
	Reports map[perigee.NodeID]group.Report
	Silent  map[perigee.NodeID]bool // asked without a response; nodes in neither map are judged by gossip
}

func (s *StateSurvey) isUp(id perigee.NodeID) bool { return IsNodeUp(s.View, id) && !s.Silent[id] }

// IsSlow reports whether a node did not respond although gossip has not declared it dead. It may only be overloaded, so
// its silence is no reason to give up its writes.
func (s *StateSurvey) IsSlow(id perigee.NodeID) bool { return s.Silent[id] && IsNodeUp(s.View, id) }

// slowVoter returns a slow node that might be the primary or complete a majority, or "". r may be nil.
func (s *StateSurvey) slowVoter(h *perigee.Primary, r *perigee.Replication) perigee.NodeID {
	if s.IsSlow(h.Node) {
		return h.Node
	}
	if r != nil {
		for _, c := range r.Replicas {
			if c.Voter && s.IsSlow(c.Node) {
				return c.Node
			}
		}
	}
	return ""
}

// ReplicaOn returns what a node has reported about its copy of a function's state.
func (s *StateSurvey) ReplicaOn(id perigee.NodeID, function string) group.LocalReplica {
	return s.Reports[id].Replica(function)
}

// canVote reports whether a node is up and, as far as is known, has a working copy.
func (s *StateSurvey) canVote(id perigee.NodeID, function string) bool {
	_, reported := s.Reports[id]
	r := s.ReplicaOn(id, function)
	return s.isUp(id) && (!reported || (r.HasCopy() && !r.Faulty && !r.Outdated && !r.Abstains))
}

// copies returns the running nodes that have a copy. Intact copies come first, and among them the most recent.
func (s *StateSurvey) copies(function string) (ids []perigee.NodeID) {
	for id := range s.Reports {
		if s.isUp(id) && s.ReplicaOn(id, function).HasCopy() {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(i, j perigee.NodeID) int {
		a, b := s.ReplicaOn(i, function), s.ReplicaOn(j, function)
		switch {
		case a.Damaged && !b.Damaged, a.Damaged == b.Damaged && a.Outdated && !b.Outdated:
			return 1
		case b.Damaged && !a.Damaged, a.Damaged == b.Damaged && b.Outdated && !a.Outdated:
			return -1
		}
		return cmp.Or(cmp.Compare(b.Group, a.Group), cmp.Compare(b.Applied, a.Applied), b.Confirmed.Compare(a.Confirmed), cmp.Compare(i, j))
	})
	return ids
}

// IntactCopy returns the running node with the most recent undamaged copy, or "".
func (s *StateSurvey) IntactCopy(function string) perigee.NodeID {
	if ids := s.copies(function); len(ids) > 0 && !s.ReplicaOn(ids[0], function).Damaged {
		return ids[0]
	}
	return ""
}

// Lost reports whether a function's state has no intact copy left. If the primary is running, only it can accept a
// replacement, and it is returned too.
func (s *StateSurvey) Lost(function string) (lost bool, primary perigee.NodeID) {
	h, _ := group.KeyNamed(function).Primary(s.View)
	switch {
	case h == nil || s.IntactCopy(function) != "":
		return false, ""
	case s.ReplicaOn(h.Node, function).Lost:
		return true, h.Node
	}
	return group.KeyNamed(function).Lost(s.View), ""
}

// replication describes a function's replicas, or returns nil if no running node knows them. Primary is "" if there is
// no working primary.
func (s *StateSurvey) replication(function string) *perigee.Replication {
	var r *perigee.Replication
	var newest group.LocalReplica
	copies := s.copies(function)
	for _, id := range copies { // a deposed primary may not have noticed yet
		if c := s.ReplicaOn(id, function); c.Replication != nil && cmp.Or(cmp.Compare(c.Group, newest.Group), cmp.Compare(c.Term, newest.Term)) > 0 {
			r, newest = new(*c.Replication), c
		}
	}
	switch {
	case r != nil:
	case len(copies) > 0:
		r = s.replicationSeenBy(copies[0], function)
	default:
		if r = group.LegacyReplication(s.View, function); r == nil {
			return nil
		}
	}
	r.Replicas = slices.Clone(r.Replicas)
	for i, c := range r.Replicas {
		r.Replicas[i].Current = c.Current && s.isUp(c.Node)
	}
	if up, voters := s.countVoters(r, function); !s.isUp(r.Primary) || (voters > 1 && up <= voters/2) {
		r.Primary, r.WriteLatency, r.Warning = "", 0, ""
	}
	return r
}

// replicationSeenBy describes a group whose primary did not report.
func (s *StateSurvey) replicationSeenBy(id perigee.NodeID, function string) *perigee.Replication {
	c := s.ReplicaOn(id, function)
	r := &perigee.Replication{Guarantee: perigee.GuaranteeSingle}
	if _, reported := s.Reports[c.Leader]; !reported { // otherwise that node has said that it is not the primary
		r.Primary = c.Leader
	}
	for _, m := range c.Members {
		m.Current, m.Confirmed = s.canVote(m.Node, function), s.ReplicaOn(m.Node, function).Confirmed
		r.Replicas = append(r.Replicas, m)
	}
	switch _, voters := s.countVoters(r, function); {
	case voters > 1:
		r.Guarantee = perigee.GuaranteeMajority
	case len(r.Replicas) > 1 && c.Async:
		r.Guarantee = perigee.GuaranteeAsync
	case len(r.Replicas) > 1:
		r.Guarantee = perigee.GuaranteeStandby
	}
	return r
}

func (s *StateSurvey) countVoters(r *perigee.Replication, function string) (up, all int) {
	for _, c := range r.Replicas {
		if !c.Voter {
			continue
		}
		all++
		if s.canVote(c.Node, function) {
			up++
		}
	}
	return up, all
}

// Primary describes a function that has state, with its problems and their remedies.
func (s *StateSurvey) Primary(function string) admin.StatePrimary {
	h, primaryErr := group.KeyNamed(function).Primary(s.View)
	if h == nil { // a cell awaits its restore
		return admin.StatePrimary{Trouble: primaryErr.Error()}
	}
	out := admin.StatePrimary{Primary: *h, Replication: s.replication(function), ReadReplicas: s.readReplicas(function)}
	r := out.Replication
	switch {
	case primaryErr != nil && !s.View.Desired.Revoked[h.Node] && s.isUp(h.Node): // the placement no longer allows the primary
		out.Trouble = primaryErr.Error()
	case r == nil || r.Primary == "":
		out.Trouble = s.outage(function, h, r)
	}
	hasPrimary := r != nil && r.Primary != ""
	if hasPrimary {
		out.Warnings = append(out.Warnings, r.Warning)
	}
	for _, id := range slices.Sorted(maps.Keys(s.Reports)) {
		switch c := s.ReplicaOn(id, function); {
		case c.Damaged && hasPrimary && id != r.Primary:
			out.Warnings = append(out.Warnings, fmt.Sprintf("the replica of the state of %s on %s is damaged and will be copied again: check that node's disk", function, id))
		case c.Leaderless && !c.Faulty: // its own advice assumes that the other replicas are lost
			if hasPrimary {
				out.Warnings = append(out.Warnings, fmt.Sprintf("the replica of the state of %s on %s does not reach the primary %s: check the network between them", function, id, r.Primary))
			}
		case c.Replication != nil && !c.Faulty: // r.Warning covers it, or it is no longer the primary
		case !c.HasCopy() && hasPrimary && id != r.Primary && !c.Faulty && id == h.Node: // another replica has taken over
		default:
			out.Warnings = append(out.Warnings, c.Warning)
		}
	}
	slices.Sort(out.Warnings)
	out.Warnings = slices.DeleteFunc(slices.Compact(out.Warnings), func(w string) bool { return w == "" || w == out.Trouble })
	return out
}

// outage explains why a function's state has no primary, and what to do. r is nil if no running node reported a copy.
func (s *StateSurvey) outage(function string, h *perigee.Primary, r *perigee.Replication) string {
	var down []string
	up, voters := 0, 0
	if r != nil {
		up, voters = s.countVoters(r, function)
		for _, c := range r.Replicas {
			if c.Voter && !s.isUp(c.Node) && !s.View.Desired.Revoked[c.Node] {
				down = append(down, string(c.Node))
			}
		}
	}
	slices.Sort(down)
	owner := group.KeyNamed(function).Function // its promotion covers all of its cells
	survivor, unavailable := s.IntactCopy(function), "the state of "+function+" is unavailable because "
	switch {
	case up > voters/2 && s.ReplicaOn(survivor, function).Leaderless:
		return unavailable + "its replicas have not elected a primary, although a majority of them is up: check the network between their nodes"
	case up > voters/2:
		return fmt.Sprintf("the state of %s %s, which needs no action and takes a few seconds", function, electionPhrase)
	case s.slowVoter(h, r) != "":
		return fmt.Sprintf("the state of %s %s, because %s did not respond in time and is overloaded or has just failed: check again in a few seconds", function, uncertainPhrase, s.slowVoter(h, r))
	case voters > 1 && survivor != "":
		text := fmt.Sprintf("%sit has lost its majority: %s, so only %d of its %d replicas is working: ", unavailable, s.lostVoters(r, function), up, voters)
		if len(down) > 0 {
			text += fmt.Sprintf("start %s; if that is impossible, ", strings.Join(down, " or "))
		}
		return text + fmt.Sprintf("continue from the copy on %s with `perigee state promote %s`, which can lose the last writes", survivor, owner)
	case s.isUp(h.Node):
		return s.ReplicaOn(h.Node, function).Warning // its copy is missing or damaged, or this survey did not ask it
	}
	if _, reported := s.Reports[h.Standby]; survivor == "" && s.isUp(h.Standby) && (r != nil || !reported) {
		survivor = h.Standby
	}
	cause, start := fmt.Sprintf("its primary %s is down: ", h.Node), fmt.Sprintf("start %s", h.Node)
	removed := s.View.Desired.Revoked[h.Node]
	if removed {
		cause, start = fmt.Sprintf("its primary %s was removed from the cluster: ", h.Node), fmt.Sprintf("start the standby %s", h.Standby)
	}
	switch {
	case survivor != "" && r == nil: // the standby was not asked, so the group may be electing a primary
		return fmt.Sprintf("%s%s`perigee state ls %s` shows whether it fails over automatically", unavailable, cause, function)
	case survivor != "" && removed:
		return fmt.Sprintf("%s%sfail over to %s with `perigee state promote %s`", unavailable, cause, survivor, owner)
	case survivor != "":
		return fmt.Sprintf("%s%s%s, or fail over to %s with `perigee state promote %s`", unavailable, cause, start, survivor, owner)
	case group.KeyNamed(function).Lost(s.View):
		return fmt.Sprintf("%s%sno running node has a copy, so load a backup with `perigee restore --resume SOURCE`, or start empty with `perigee state reset %s`", unavailable, cause, function)
	}
	return unavailable + cause + start + "; no other replica is up, so if the data is lost, remove the dead nodes with --lose-state and run `perigee restore --resume SOURCE`"
}
