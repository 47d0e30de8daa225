package diagnosis

import (
	"fmt"
	"time"

	"github.com/perigee-edge/perigee/node/admin"
)

// containerWarnings reports the containers that fail on this node. If the sandbox service is down, that explains all of them.
func (s *Snapshot) containerWarnings() (out []admin.Problem) {
	self := s.Self.ID
	if s.SandboxError != nil {
		return s.ownProblems(admin.ProblemSandboxDown, admin.SeverityWarning, "", []string{fmt.Sprintf("%s cannot run containers or functions on V8: %v", self, s.SandboxError)})
	}
	for _, f := range s.ContainerFailures {
		subject := "a container"
		if f.OnV8 {
			subject = "the V8 process"
		}

		message := fmt.Sprintf("%s of %s is not serving on %s: %.300q", subject, f.Function, self, f.Reason)
		if !f.Down {
			message = fmt.Sprintf("%s of %s failed on %s at %s, and was replaced: %.300q", subject, f.Function, self, f.At.UTC().Format(time.RFC3339), f.Reason)
		}
		out = append(out, functionProblem(admin.ProblemContainerFailing, admin.SeverityWarning, f.Function, "perigee logs", message))
	}
	return append(out, s.workerdProblems()...)
}

// workerdProblems reports a workerd that is installed but does not work. Its peers know only that the node has none.
func (s *Snapshot) workerdProblems() []admin.Problem {
	if s.WorkerdError == nil {
		return nil
	}

	// The machine may have an old workerd for another purpose, which must not make `status --check` fail.
	severity := admin.SeverityInfo
	for _, fn := range s.View.Desired.Functions {
		if fn.Live.Manifest.RunsOnV8() {
			severity = admin.SeverityWarning
		}
	}

	message := fmt.Sprintf("%s cannot run functions on V8: %v; after the repair, run `perigee node upgrade` on that machine", s.Self.ID, s.WorkerdError)
	return s.ownProblems(admin.ProblemSandboxDown, severity, "", []string{message})
}
