package diagnosis

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/node/admin"
)

// refusedFunctionProblems reports the running nodes that refuse functions which need a later release.
func (s *Snapshot) refusedFunctionProblems() (out []admin.Problem) {
	needed := map[string]uint32{}
	for name, fn := range s.View.Desired.Functions {
		if level := s.levelToServe(fn); level > uint32(feature.Base) {
			needed[name] = level
		}
	}

	for _, p := range s.View.Observed.ByID() {
		if p.State != perigee.NodeAlive {
			continue
		}

		var names []string
		for name, level := range needed {
			if feature.IsBelow(p, level) {
				names = append(names, name)
			}
		}
		if len(names) == 0 {
			continue
		}

		slices.Sort(names)
		out = append(out, admin.Problem{
			Kind:      admin.ProblemManifestUnsupported,
			Severity:  admin.SeverityCritical,
			Subject:   nodeSubject(p),
			Functions: names,
			Command:   "perigee node ls",
			Message:   fmt.Sprintf("release %s on %s is too old for %s, so that node answers their requests with 503 and runs none of their triggers: upgrade it", p.Version, p.ID, Abbreviate(names)),
		})
	}
	return out
}

// levelToServe is like feature.NeededBy, but also counts a replaced revision that still serves on some node.
func (s *Snapshot) levelToServe(fn *perigee.Function) uint32 {
	level := feature.NeededBy(fn)
	if rollout := s.Releases[fn.Name].Rollout; rollout != nil {
		for _, p := range s.View.Observed.Nodes {
			level = max(level, feature.NeededBy(rollout.On(fn, p)))
		}
	}
	return level
}
