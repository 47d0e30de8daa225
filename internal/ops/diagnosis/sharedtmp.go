package diagnosis

import (
	"slices"

	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/node/admin"
)

// sharedTmpHints names the functions on this node whose visitors may get each other's files. It is only a hint, because a program
// that gives each file a unique name is safe.
func (s *Snapshot) sharedTmpHints() (out []admin.Problem) {
	for _, m := range s.SharedTmp {
		out = append(out, functionProblem(admin.ProblemSharedTmp, admin.SeverityInfo, m.Name, "perigee show", defaults.SharedTmpAdvice(m)))
	}
	return out
}

// lateWriteHints names the Workers on this node whose forgotten timers may have changed data. It is only a hint, because the timer
// may be that of a limiter.
func (s *Snapshot) lateWriteHints() (out []admin.Problem) {
	for _, m := range s.LateWriters {
		out = append(out, functionProblem(admin.ProblemLateWrites, admin.SeverityInfo, m.Name, "perigee logs", defaults.LateWriteAdvice(m)))
	}
	return out
}

// withoutRepeatedV8Hints keeps one hint of each kind for a function, although each of its replicas reports it.
func withoutRepeatedV8Hints(problems []admin.Problem) []admin.Problem {
	type hint struct {
		kind     admin.ProblemKind
		function string
	}
	seen := map[hint]bool{}
	return slices.DeleteFunc(problems, func(p admin.Problem) bool {
		if p.Kind != admin.ProblemSharedTmp && p.Kind != admin.ProblemLateWrites {
			return false
		}
		h := hint{p.Kind, p.Subject.Function}
		isRepeated := seen[h]
		seen[h] = true
		return isRepeated
	})
}
