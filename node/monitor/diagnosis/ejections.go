package diagnosis

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee/node/admin"
)

// ejectionProblems reports the replicas that this node's gateway has ejected.
func (s *Snapshot) ejectionProblems() (out []admin.Problem) {
	for _, e := range s.Ejected {
		p := functionProblem(admin.ProblemReplicaEjected, admin.SeverityWarning, e.Function, "perigee logs", fmt.Sprintf(
			"the replica of %s on %s is ejected because %s, as measured by %s: check what the function needs on %[2]s, such as access to its database; the replica returns when its probes succeed",
			e.Function, e.Node, e.Cause, s.Self.ID))
		p.Since, p.Command = e.Since, p.Command+" --node "+string(e.Node)
		out = append(out, p)
	}
	return out
}

// withoutRepeatedEjections keeps one problem for a replica that several gateways have ejected. The command names the
// function and the node.
func withoutRepeatedEjections(problems []admin.Problem) []admin.Problem {
	seen := map[string]bool{}
	return slices.DeleteFunc(problems, func(p admin.Problem) bool {
		if p.Kind != admin.ProblemReplicaEjected {
			return false
		}
		repeated := seen[p.Command]
		seen[p.Command] = true
		return repeated
	})
}
