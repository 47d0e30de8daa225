package diagnosis

import (
	"fmt"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/ops/failures"
	"github.com/perigee-edge/perigee/node/admin"
)

// pathFlag precedes the only part of a problem's command that is subject to residency.
const pathFlag = " --path "

// symptomReports has the words for each symptom, and the flags with which `perigee tail` lists its requests.
var symptomReports = map[failures.Symptom]struct {
	kind         admin.ProblemKind
	what, filter string
	isAboutTime  bool
}{
	failures.Failed:     {admin.ProblemRouteErrors, "fail", "--status 5xx", false},
	failures.BrokenOff:  {admin.ProblemResponsesBroken, "get a response that breaks off", "--status error", false},
	failures.GaveUp:     {admin.ProblemRequestsAbandoned, "wait until their clients give up", "--min-duration " + failures.MinGiveUpWait.String(), true},
	failures.Slow:       {admin.ProblemRequestsSlow, "take several times as long as usual", "--min-duration " + failures.MinSlowdown.String(), true},
	failures.Limited:    {admin.ProblemRequestsRefused, "are refused with 429", "--status 429", false},
	failures.Rejected:   {admin.ProblemRequestsRefused, "get a 4xx response, which used to be rare", "--status 4xx", false},
	failures.Redirected: {admin.ProblemRequestsRefused, "are redirected, which used to be rare", "--status 3xx", false},
}

// SymptomProblems reports what the visitors of a function suffer apart from its overall error rate. routes has the counts
// of all gateways, and lastChange may be nil.
func SymptomProblems(function string, routes []failures.RouteCounts, lastChange *admin.Change) (out []admin.Problem) {
	var changed time.Time
	if lastChange != nil {
		changed = lastChange.Time
	}

	for _, f := range failures.Findings(failures.Merge(routes), changed) {
		report := symptomReports[f.Symptom]
		message := fmt.Sprintf("%.0f%% of the latest requests (%d of %d) to %s %s", 100*f.Share(), f.Errors, f.Requests, describeRoute(function, f.Route), report.what)
		if f.Others > 0 {
			message += fmt.Sprintf("; %d routes are affected", f.Others+1)
		}
		if report.isAboutTime {
			message += "; `perigee tail --id ID` shows where a request's time went"
		}

		p := functionProblem(report.kind, admin.SeverityInfo, function, "perigee tail", message+describeLastChange(lastChange))
		p.Command += " " + report.filter + " --last 20 --no-follow" + routeFlags(f.Route.Name)
		if f.Warning {
			p.Severity = admin.SeverityWarning
		}
		out = append(out, p)
	}
	return out
}

func describeRoute(function string, c *failures.RouteCounts) string {
	switch {
	case c.IsFunction():
		return "function " + function
	case c.Withheld:
		return "a route of function " + function
	}
	return c.Name + " of function " + function
}

// routeFlags returns the flags of `perigee tail` that select a route. The name of a route contains no quotes.
func routeFlags(name string) string {
	method, path, ok := strings.Cut(name, " ")
	if !ok {
		return ""
	}

	if strings.Contains(path, "*") { // a pattern must match the whole path, of which a route may omit the end
		path = "'" + strings.TrimSuffix(path, "*") + "*'"
	}
	if method == "OTHER" {
		return pathFlag + path
	}
	return pathFlag + path + " --method " + method
}
