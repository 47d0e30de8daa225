package diagnosis

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/jobs"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/preupgrade"
)

// deployReason is a fault that only a function's next deploy can end, because a node that applied the fix by itself
// could break a correct function.
type deployReason struct {
	// applies tests a fact in the stored manifest or in a node's status.
	applies func(s *Snapshot, fn *perigee.Function) bool
	fault   string // a predicate, with the function as its subject
	remedy  string // an imperative that names the line of the manifest
}

var deployReasons = []deployReason{
	{
		applies: func(s *Snapshot, fn *perigee.Function) bool {
			return preupgrade.ServesOlderDefaults(fn, s.Releases[fn.Name].Rollout)
		},
		fault:  "was deployed with the defaults of a release before 0.10, but runs with the current ones (see CHANGELOG.md)",
		remedy: "check that it works, set `compatibility = \"0.10\"` in perigee.toml",
	},
	{
		applies: func(_ *Snapshot, fn *perigee.Function) bool { return jobs.MayBeOpen(&fn.Live.Manifest) },
		fault:   "may let visitors run the code of its triggers",
		remedy:  "set `private = true` or give each trigger a `path` that no page or form uses (for a Lambda handler, set `lambda.http`)",
	},
	{
		applies: func(_ *Snapshot, fn *perigee.Function) bool { return fn.Live.Manifest.IgnoresTZ() },
		fault:   "sets the variable TZ, but its local time is UTC",
		remedy:  "check the times that it has stored, set `adopt.time_zone = false` in perigee.toml if UTC is right",
	},
	{
		applies: func(_ *Snapshot, fn *perigee.Function) bool {
			return fn.Live.Manifest.ImplementsWorkflow() && !fn.Live.Manifest.OrderedSteps
		},
		fault:  "has a Workflow whose replays can take another path than the first run, or mix up the results of steps",
		remedy: "update the perigee command",
	},
}

// replicaDeployReasons are those that only a node which has loaded the function can see.
var replicaDeployReasons = []deployReason{
	{
		applies: func(s *Snapshot, fn *perigee.Function) bool {
			_, shares := s.SharedRandomness[fn.Live.ID]
			return shares
		},
		fault:  "draws random bytes in top-level code, so all of its requests get the same ones",
		remedy: "draw them in the handler, or accept that with `isolation = \"image\"` in perigee.toml",
	},
	{
		applies: func(s *Snapshot, fn *perigee.Function) bool {
			m := &fn.Live.Manifest
			return s.RepeatedStartups[fn.Live.ID] && m.Source != "" && m.ExpectsMemory == nil
		},
		fault:  "uses the network while it starts, so the rest of its startup runs again in every request",
		remedy: "set `isolation = \"server\"` in perigee.toml to run the startup once, or `isolation = \"request\"` to accept this",
	},
	{
		applies: func(s *Snapshot, fn *perigee.Function) bool {
			return s.Exposures[fn.Live.ID].DjangoDebug && isPublic(fn)
		},
		fault:  "has Django's DEBUG on, so its error pages show secrets to every visitor",
		remedy: "set `DEBUG = False` in its settings, replace its secrets",
	},
	{
		applies: func(s *Snapshot, fn *perigee.Function) bool {
			m := &fn.Live.Manifest
			hasSeveralCounts := len(s.View.Observed.Nodes) > 1 && !manifest.SharesInstance(m)
			return s.Exposures[fn.Live.ID].RateLimit && m.Steer != "off" && hasSeveralCounts && isPublic(fn)
		},
		fault:  "has a rate limit binding, but a client can get another quota by asking for a region",
		remedy: "set `steer = \"off\"` in perigee.toml",
	},
	{
		applies: func(s *Snapshot, fn *perigee.Function) bool {
			return s.Exposures[fn.Live.ID].PlatformAuth && isPublic(fn)
		},
		fault:  "is public, but may rely on Supabase or Google to check its callers",
		remedy: "set `password_secret` or `private = true` in perigee.toml (`private = false` if anyone may call it)",
	},
}

// isPublic reports whether every visitor reaches a function's code.
func isPublic(fn *perigee.Function) bool {
	m := &fn.Live.Manifest
	return !m.Private && !m.Unpublished && m.PasswordSecret == ""
}

func (s *Snapshot) needsDeployWarnings() []admin.Problem { return s.deployWarnings(deployReasons) }

// deployWarnings returns a warning for each reason that applies to a function.
func (s *Snapshot) deployWarnings(reasons []deployReason) (out []admin.Problem) {
	for _, fn := range s.View.Desired.ByName() {
		if feature.TooNew(fn) {
			continue
		}
		for _, reason := range reasons {
			if reason.applies(s, fn) {
				message := fmt.Sprintf("function %s %s: %s, and deploy it again", fn.Name, reason.fault, reason.remedy)
				out = append(out, functionProblem(admin.ProblemNeedsDeploy, admin.SeverityWarning, fn.Name, "perigee show", message))
			}
		}
	}
	return out
}

// MergeNeedsDeploy keeps one of the equal warnings that a function's replicas report.
func MergeNeedsDeploy(problems []admin.Problem) []admin.Problem {
	seen := map[string]bool{}
	return slices.DeleteFunc(problems, func(p admin.Problem) bool {
		isRepeated := p.Kind == admin.ProblemNeedsDeploy && seen[p.Message]
		seen[p.Message] = true
		return isRepeated
	})
}
