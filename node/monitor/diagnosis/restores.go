package diagnosis

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// UnfinishedRestore returns the primary of a function or a cell, and its report, if its data is on hold. Otherwise the node is "".
func (s *StateSurvey) UnfinishedRestore(name string) (perigee.NodeID, group.LocalReplica) {
	for _, id := range s.copies(name) {
		if r := s.ReplicaOn(id, name); r.Restore.Pending && r.Leader == id {
			return id, r
		}
	}
	return "", group.LocalReplica{}
}

// restoreProblems reports each function whose restored data is on hold.
func (s *StateSurvey) restoreProblems() (out []admin.Problem) {
	reported := map[string]bool{}
	for _, key := range s.Groups("") {
		node, r := s.UnfinishedRestore(key.String())
		fn := s.View.Desired.Functions[key.Function]
		if node == "" || fn == nil || reported[fn.Name] {
			continue
		}
		reported[fn.Name] = true
		text := fmt.Sprintf("a restore of %s has not finished, so its data is unavailable and its triggers wait: unless it is still running, %s", fn.Name, s.finishAdvice(fn, r))
		for _, c := range s.Reports[node].SetAside {
			if c.Function == fn.Name && r.Origin.Restored && c.Note.Group == r.Origin.Group {
				text += fmt.Sprintf(", or undo it with `perigee state reinstate %s %s/%s%s`", fn.Name, node, c.ID, revisionFlag(r))
			}
		}
		out = append(out, functionProblem(admin.ProblemRestore, admin.SeverityCritical, fn.Name, "perigee state ls", text))
	}
	return out
}

func (s *StateSurvey) finishAdvice(fn *perigee.Function, r group.LocalReplica) string {
	lacksCells := slices.ContainsFunc(group.Cells(s.View, fn.Name), func(c group.Cell) bool { return c.Leader == "" })
	for _, rev := range append([]*perigee.Revision{fn.Live}, fn.Kept...) {
		if rev.OriginalID() != r.Restore.Revision {
			continue
		}
		promote := fmt.Sprintf("finish it with `perigee promote %s %s --rollout all`", fn.Name, rev.ID)
		if !lacksCells {
			return promote
		}
		if !r.Origin.Restored { // it is an undo, which has used up its copy of cell 0
			return "reinstate or load its pending cells, and then " + promote
		}
	}
	return fmt.Sprintf("finish it by repeating `perigee restore SOURCE --function %s` with the same flags", fn.Name)
}

// revisionFlag returns the flag with which `perigee state reinstate` also brings back the code from before a restore.
func revisionFlag(inService group.LocalReplica) string {
	if inService.Restore.Replaced == "" {
		return ""
	}
	return " --revision " + string(inService.Restore.Replaced)
}

func (s *Snapshot) drillNotice() []admin.Problem {
	if !s.Drill {
		return nil
	}
	return clusterProblems(admin.ProblemDrill, admin.SeverityInfo, "perigee history", []string{
		"this cluster is a recovery drill, so triggers, alarms, outbound calls, certificate orders, buckets in NATS and writes to S3 are off: to replace production, restore again without --drill",
	})
}
