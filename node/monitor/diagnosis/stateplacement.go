package diagnosis

import (
	"fmt"
	"maps"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// readReplicas lists the read replicas of a function's state on the nodes that reported.
func (s *StateSurvey) readReplicas(function string) (list []perigee.ReadReplicaStatus) {
	for _, id := range slices.Sorted(maps.Keys(s.Reports)) {
		if r, ok := s.Reports[id].ReadReplicas[function]; ok {
			list = append(list, r.ReadReplicaStatus)
		}
	}
	return list
}

// placementHints reports state that is correct and available, but may be slower than it could be.
func (s *StateSurvey) placementHints() (out []admin.Problem) {
	var fixed []string
	canMove := len(s.View.Observed.Nodes) > 1
	for _, fn := range s.View.Desired.ByName() {
		if len(s.View.Desired.Primaries[fn.Name]) == 0 || !fn.Live.Manifest.KeepsState() {
			continue
		}
		hint := func(kind admin.ProblemKind, format string, args ...any) {
			out = append(out, stateProblem(kind, admin.SeverityInfo, []string{fn.Name}, fmt.Sprintf(format, args...)))
		}
		switch r := s.replication(fn.Name); {
		case r == nil || r.Chooser != group.ChosenByEarlierRelease || !canMove:
		case r.Advice != "":
			hint(admin.ProblemStateFixed, "the primary of the state of %s stays where an earlier release left it, although %s: let it follow its traffic with `perigee state move %[1]s --auto`", fn.Name, r.Advice)
		default:
			fixed = append(fixed, fn.Name)
		}
		for _, r := range s.readReplicas(fn.Name) {
			if r.Problem != "" {
				hint(admin.ProblemReadReplica, "reads of the state of %s on %s go to the primary, because the read replica there is not current: %s", fn.Name, r.Node, r.Problem)
			}
		}
	}
	if len(fixed) > 0 {
		argument := "FUNCTION"
		if len(fixed) == 1 {
			argument = fixed[0]
		}
		out = append(out, stateProblem(admin.ProblemStateFixed, admin.SeverityInfo, fixed, fmt.Sprintf(
			"the primary of the state of %s stays where an earlier release left it: let it follow its traffic with `perigee state move %s --auto`, or keep it with `perigee state move %[2]s NODE`", Abbreviate(fixed), argument)))
	}
	return out
}
