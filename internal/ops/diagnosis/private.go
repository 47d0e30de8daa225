package diagnosis

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// privateFunctionProblems reports nodes whose release ignores the manifest key private, if any function uses it.
func privateFunctionProblems(v *perigee.View) []admin.Problem {
	old := placement.NodesWithoutSplits(v)
	if len(old) == 0 {
		return nil
	}
	var private []string
	for _, fn := range v.Desired.ByName() {
		if fn.Live.Manifest.Private {
			private = append(private, fn.Name)
		}
	}
	if len(private) == 0 {
		return nil
	}
	return []admin.Problem{{
		Kind:      admin.ProblemPrivateUnsupported,
		Severity:  admin.SeverityCritical,
		Functions: private,
		Command:   "perigee node ls",
		Message:   fmt.Sprintf("the earlier release on %s does not support private functions, and serves them publicly if it already has their code: upgrade or stop it", strings.Join(old, ", ")),
	}}
}
