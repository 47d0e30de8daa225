package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// scheduleFailureLifetime keeps a monthly job from degrading the cluster until its next run.
const scheduleFailureLifetime = 24 * time.Hour

// scheduleProblems reports the schedules on this node whose last run failed, unless a deploy may have fixed them.
func (s *Snapshot) scheduleProblems() (out []admin.Problem) {
	for _, job := range s.Schedules {
		fn := s.View.Desired.Functions[job.Function]
		if fn == nil || !job.LastFailed {
			continue
		}
		if s.Now.Sub(job.LastRun) >= scheduleFailureLifetime || liveSince(fn).After(job.LastRun) {
			continue
		}

		p := functionProblem(admin.ProblemScheduleFailed, admin.SeverityWarning, fn.Name, "perigee cron ls", fmt.Sprintf(
			"the scheduled run of %s at %s failed (%q, path %s): see `perigee logs %[1]s`; this warning ends with a successful run, a deploy, or after a day",
			fn.Name, job.LastRun.UTC().Format(time.RFC3339), job.Cron, job.Path))
		p.Since = job.LastRun
		out = append(out, p)
	}

	slices.SortFunc(out, func(a, b admin.Problem) int { return strings.Compare(a.Message, b.Message) })
	return out
}

// liveSince returns the time of the deploy or rollback that selected the live revision. The timeline also has changes of
// placement, which keep the revision.
func liveSince(fn *perigee.Function) time.Time {
	since := fn.Live.Created
	for _, d := range fn.Timeline {
		if d.Revision == nil || d.Revision.ID != fn.Live.ID {
			break
		}
		since = d.At
	}
	return since
}
