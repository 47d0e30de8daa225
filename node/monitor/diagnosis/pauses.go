package diagnosis

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// pauseProblems lists the paused schedules and queues. A pause is intended, so it is only informational.
func pauseProblems(v *perigee.View) (out []admin.Problem) {
	for _, fn := range v.Desired.ByName() {
		for _, pause := range fn.ActivePauses() {
			resume := fmt.Sprintf("perigee %s resume %s", pause.Kind, fn.Name)
			if pause.Target != "" {
				resume += fmt.Sprintf(" %.200q", pause.Target)
			}

			p := functionProblem(admin.ProblemPaused, admin.SeverityInfo, fn.Name, "perigee "+pause.Kind+" ls",
				fmt.Sprintf("%s paused %s of %s: end the pause with `%s`", pause.By(), pause.Subject(), fn.Name, resume))
			p.Since = pause.At
			out = append(out, p)
		}
	}
	return out
}
