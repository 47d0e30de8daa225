package preupgrade

import (
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// ServesOlderDefaults reports whether a function serves a revision that was deployed with the defaults of a release
// before 0.10. rollout is nil if it is complete.
func ServesOlderDefaults(fn *perigee.Function, rollout *placement.Rollout) bool {
	s := &admin.FunctionStatus{Function: fn, Rollout: rollout}
	return liveHasOlderDefaults(s) || candidateHasOlderDefaults(s) || fallbackHasOlderDefaults(s)
}

func liveHasOlderDefaults(fn *admin.FunctionStatus) bool { return hasOlderDefaults(fn.Live) }

func candidateHasOlderDefaults(fn *admin.FunctionStatus) bool {
	return fn.Split != nil && hasOlderDefaults(fn.Split.Candidate)
}

func fallbackHasOlderDefaults(fn *admin.FunctionStatus) bool {
	return fn.Rollout != nil && slices.ContainsFunc(fn.Kept, func(rev *perigee.Revision) bool {
		return rev.ID == fn.Rollout.Before && hasOlderDefaults(rev)
	})
}

// hasOlderDefaults is also true for the revisions from before 0.5, which record no release.
func hasOlderDefaults(rev *perigee.Revision) bool {
	return rev.Manifest.Compatibility != manifest.CurrentCompatibility
}
