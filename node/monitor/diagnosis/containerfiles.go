package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
)

// containerFileWarnings reports the data that this node's containers lose when they stop, and files that are not on disk.
func (s *Snapshot) containerFileWarnings() (out []admin.Problem) {
	for _, f := range s.ContainerFiles {
		m := &f.Revision.Manifest
		if f.Data != "" {
			message := fmt.Sprintf("%s loses %s on %s whenever its container stops, as in a deploy or a node upgrade: %s, or list the paths under container.scratch if they may be lost",
				m.Name, f.Data, s.Self.ID, bundle.KeepDataAdvice)
			out = append(out, functionProblem(admin.ProblemContainerFiles, admin.SeverityWarning, m.Name, "perigee logs", message))
		}
		if f.Fallback != "" {
			message := fmt.Sprintf("the files of %s on %s count as memory until its next start, because they could not be put on disk: %s", m.Name, s.Self.ID, f.Fallback)
			out = append(out, functionProblem(admin.ProblemContainerFiles, admin.SeverityWarning, m.Name, "perigee show", message))
		}
	}
	return out
}
