package diagnosis

import "github.com/perigee-edge/perigee/node/admin"

// diskSpaceWarnings reports the stages before a disk is full. Each has its own kind, because problems of one kind share an
// incident, and an early warning that lasts for months would hide the later stages.
func (s *Snapshot) diskSpaceWarnings() (out []admin.Problem) {
	add := func(kind admin.ProblemKind, text string) {
		if text != "" {
			message := "on the disk of " + string(s.Self.ID) + ", " + text
			out = append(out, s.ownProblems(kind, admin.SeverityWarning, "perigee node ls", []string{message})...)
		}
	}

	add(admin.ProblemDiskSpace, s.DiskSpace)
	add(admin.ProblemHistoryShortened, s.HistoryLosses)
	return out
}
