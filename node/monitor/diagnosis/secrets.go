package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee/node/admin"
)

// secretWarnings reports the functions that this node could not load with their current secrets.
func (s *Snapshot) secretWarnings() (out []admin.Problem) {
	for _, stale := range s.StaleSecrets {
		m := &stale.Revision.Manifest
		hasOtherProblem := m.NeedsSandbox() || len(stale.Unset) > 0
		if !stale.Failed || hasOtherProblem {
			continue
		}

		var format string
		switch {
		case stale.Serving && stale.Refused:
			format = "function %s does not start with its changed secrets, so %s keeps the earlier values until it restarts: correct them with `perigee secret set %[1]s NAME`"
		case stale.Serving:
			format = "function %s still has its earlier secrets on %s, which failed to reload it and will retry: see that node's log"
		case stale.Refused:
			format = "function %s does not start on %s with its current secrets: if one of them is the cause, correct it with `perigee secret set %[1]s NAME`"
		default: // nothing points to a secret
			continue
		}
		out = append(out, functionProblem(admin.ProblemSecretFailing, admin.SeverityWarning, m.Name, "perigee logs", fmt.Sprintf(format, m.Name, s.Self.ID)))
	}
	return out
}
