package display

import (
	"strings"

	"github.com/perigee-edge/perigee/node/admin"
)

// FoldProblem splits a hint into its first line and the list that follows it. Any other message is returned whole, so that
// no part of a warning is hidden.
func FoldProblem(p admin.Problem) (summary string, details []string) {
	summary, list, hasList := strings.Cut(p.Message, ":\n- ")
	if !hasList || p.Severity != admin.SeverityInfo {
		return p.Message, nil
	}
	return summary, strings.Split(list, "\n- ")
}
