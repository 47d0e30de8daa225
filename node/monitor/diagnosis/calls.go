package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// refusedCallProblems reports functions that have to run where some of their calls are refused. A function may avoid those
// calls, so this is only informational. The message names no callee, which a scoped key might not be allowed to see.
func refusedCallProblems(v *perigee.View) (out []admin.Problem) {
	for _, fn := range v.Desired.ByName() {
		if placement.ConflictsWithCallees(fn, v) {
			out = append(out, functionProblem(admin.ProblemCallsRefused, admin.SeverityInfo, fn.Name, "perigee show", fmt.Sprintf(
				"function %s has to run where the hard rules of a function that it calls refuse its calls: unless it avoids those calls, change the rules so that one node satisfies them all", fn.Name)))
		}
	}
	return out
}

// refusedStoreProblems reports the stores whose owner has stopped sharing them since the deploy of their user. The message has
// only what the user's own requests are told.
func refusedStoreProblems(v *perigee.View) (out []admin.Problem) {
	for _, fn := range v.Desired.ByName() {
		for _, s := range manifest.Stores(&fn.Live.Manifest) {
			if s.Owner == "" {
				continue
			}
			if _, _, refusal := manifest.FindOwner(v, &fn.Live.Manifest, s); refusal != nil {
				out = append(out, functionProblem(admin.ProblemStoreRefused, admin.SeverityWarning, fn.Name, "perigee show",
					fmt.Sprintf("function %s cannot use [%s], because %v", fn.Name, s.Key(), refusal)))
				break
			}
		}
	}
	return out
}
