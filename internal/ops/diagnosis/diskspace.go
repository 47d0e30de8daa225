package diagnosis

import (
	"regexp"

	"github.com/perigee-edge/perigee/node/admin"
)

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

// diskUser matches the descriptions of package retention, and captures the function.
var diskUser = regexp.MustCompile(`the (?:data|history|class \S+|database \S+) of ([\w-]+)(?:@\d+)?`)

// hideDiskUsers removes the functions and stores that a key may not see from one of the diskSpaceWarnings.
func hideDiskUsers(p *admin.Problem, inScope func(function string) bool) {
	if p.Kind != admin.ProblemDiskSpace && p.Kind != admin.ProblemHistoryShortened {
		return
	}
	p.Message = diskUser.ReplaceAllStringFunc(p.Message, func(user string) string {
		if inScope(diskUser.FindStringSubmatch(user)[1]) {
			return user
		}
		return "a function outside your scope"
	})
}
