package diagnosis

import (
	"fmt"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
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

// passwordProblems is like privateFunctionProblems for the key password_secret.
func passwordProblems(v *perigee.View) []admin.Problem {
	var old, protected []string
	for _, p := range v.Observed.ByID() {
		if p.State == perigee.NodeAlive && feature.Predates(p, feature.Passwords) {
			old = append(old, string(p.ID))
		}
	}
	for _, fn := range v.Desired.ByName() {
		if fn.Live.Manifest.PasswordSecret != "" {
			protected = append(protected, fn.Name)
		}
	}
	if len(old) == 0 || len(protected) == 0 {
		return nil
	}

	return []admin.Problem{{
		Kind:      admin.ProblemPrivateUnsupported,
		Severity:  admin.SeverityCritical,
		Functions: protected,
		Command:   "perigee node ls",
		Message:   fmt.Sprintf("the earlier release on %s ignores password_secret, and serves %s publicly if it already has the code: upgrade or stop it", strings.Join(old, ", "), Abbreviate(protected)),
	}}
}
