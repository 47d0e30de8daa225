package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee/node/admin"
)

// exhaustedBufferWarnings names the functions whose storage calls have recently waited in vain for this node's memory.
func (s *Snapshot) exhaustedBufferWarnings() (out []admin.Problem) {
	for _, function := range s.BufferRefusals {
		out = append(out, functionProblem(admin.ProblemBuffersExhausted, admin.SeverityWarning, function, "perigee logs", fmt.Sprintf(
			"storage calls of %s were refused in the last minute, because the memory for large results and arguments was in use: transfer less data at a time, for example with LIMIT, or raise memory in node.toml",
			function)))
	}
	return out
}
