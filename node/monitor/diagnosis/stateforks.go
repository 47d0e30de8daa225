package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// ForkProblems reports two primaries and set-aside copies of a function's state, or of all state if function is "".
func (s *StateSurvey) ForkProblems(function string) (out []admin.Problem) {
	for _, key := range s.Groups(function) {
		name := key.String()
		if function != "" && name != function {
			continue
		}
		if rivals := s.RivalPrimaries(name); rivals != nil {
			out = append(out, stateProblem(admin.ProblemStateTwoPrimaries, admin.SeverityCritical, []string{name}, fmt.Sprintf(
				"the state of %s has two primaries, %s and %s, which do not see each other's writes: check the network between them; if this lasts, keep one with `perigee state promote %[1]s --at NODE --force`, which sets the other aside",
				name, rivals[0], rivals[1])))
		}
	}
	return append(out, s.asideProblems(function)...)
}

// RivalPrimaries returns two nodes that can both acknowledge writes to a function's state, or nil. Two leaders of the same
// voters do not count, because only one of them has a majority.
func (s *StateSurvey) RivalPrimaries(function string) []perigee.NodeID {
	voters := func(r group.LocalReplica) (ids []perigee.NodeID) {
		for _, m := range r.Members {
			if m.Voter {
				ids = append(ids, m.Node)
			}
		}
		return ids
	}
	leaders := slices.DeleteFunc(s.copies(function), func(id perigee.NodeID) bool { return s.ReplicaOn(id, function).Replication == nil })
	for _, id := range leaders {
		if a, b := s.ReplicaOn(leaders[0], function), s.ReplicaOn(id, function); a.Group != b.Group || !slices.Equal(voters(a), voters(b)) {
			return slices.Sorted(slices.Values([]perigee.NodeID{leaders[0], id}))
		}
	}
	return nil
}

// asideProblems reports the set-aside copies of a function's state, or of all state if function is "".
func (s *StateSurvey) asideProblems(function string) (out []admin.Problem) {
	for _, id := range slices.Sorted(maps.Keys(s.Reports)) {
		for _, c := range s.Reports[id].SetAside {
			if (function != "" && c.Function != function) || s.isPartOfOtherCopy(c) {
				continue
			}
			var inService group.LocalReplica
			if copies := s.copies(c.Function); len(copies) > 0 {
				inService = s.ReplicaOn(copies[0], c.Function)
			}
			if inService.Origin.Restored && c.Note.Group == inService.Origin.Group {
				c.Revision = cmp.Or(inService.Restore.Replaced, c.Revision)
			}
			text, critical := c.Describe(id, inService.Origin)
			p := stateProblem(admin.ProblemStateSetAside, admin.SeverityWarning, []string{c.Function}, text)
			p.Since = c.Since
			if critical && !group.KeyNamed(c.Function).IsGone(s.View) { // no function is missing those writes
				p.Severity = admin.SeverityCritical
			}
			out = append(out, p)
		}
	}
	return out
}

// isPartOfOtherCopy reports whether a cell's copy was set aside by a restore of its whole function. It is then reinstated and
// discarded with the copy of cell 0.
func (s *StateSurvey) isPartOfOtherCopy(c group.AsideCopy) bool {
	key := group.KeyNamed(c.Function)
	h := group.LatestPrimary(s.View, key.Function)
	if key.Cell == 0 || c.Rule != "" || h == nil || h.Cells == nil || h.Cells.Since == c.Note.Era {
		return false
	}
	for _, report := range s.Reports {
		if slices.ContainsFunc(report.SetAside, func(other group.AsideCopy) bool {
			return other.Function == key.Function && other.Note.Era == c.Note.Era
		}) {
			return true
		}
	}
	return false
}
