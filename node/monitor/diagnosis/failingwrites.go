package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// failingWriteWarnings names the stores to which most of this node's writes fail. Overload has warnings of its own.
func (s *Snapshot) failingWriteWarnings() (out []admin.Problem) {
	for _, f := range s.FailingStores {
		overloaded := slices.ContainsFunc(s.WriteOverloads, func(o group.Overload) bool { return o.Function == f.Function })
		if overloaded || slices.Contains(s.BufferRefusals, f.Function) || s.View.Desired.Functions[f.Function] == nil {
			continue
		}

		p := functionProblem(admin.ProblemWritesFailing, admin.SeverityWarning, f.Function, "perigee state ls", fmt.Sprintf(
			"%d of the last %d writes from %s to the %s of %s failed, most recently with: %s",
			f.Failed, f.Writes, s.Self.ID, strings.TrimSpace(f.Kind+" "+f.Name), f.Function, f.Cause))
		p.Since = f.Since
		out = append(out, p)
	}
	return out
}
