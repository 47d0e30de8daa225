package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/internal/sys/truncate"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/placement"
)

// pathFlag precedes the only part of a problem's command that is subject to residency.
const pathFlag = " --path "

// symptomReports has the words for each symptom, and the flags with which `perigee tail` lists its requests.
var symptomReports = map[traffic.Symptom]struct {
	kind         admin.ProblemKind
	what, filter string
	isAboutTime  bool
}{
	traffic.Failed:     {admin.ProblemRouteErrors, "fail", "--status 5xx", false},
	traffic.BrokenOff:  {admin.ProblemResponsesBroken, "get a response that breaks off", "--status error", false},
	traffic.GaveUp:     {admin.ProblemRequestsAbandoned, "wait until their clients give up", "--min-duration " + traffic.MinGiveUpWait.String(), true},
	traffic.Slow:       {admin.ProblemRequestsSlow, "take several times as long as usual", "--min-duration " + traffic.MinSlowdown.String(), true},
	traffic.Limited:    {admin.ProblemRequestsRefused, "are refused with 429", "--status 429", false},
	traffic.Rejected:   {admin.ProblemRequestsRefused, "get a 4xx response, which used to be rare", "--status 4xx", false},
	traffic.Redirected: {admin.ProblemRequestsRefused, "are redirected, which used to be rare", "--status 3xx", false},
}

// maxQuoteBytes leaves room for the advice at the end of an exception.
const maxQuoteBytes = 2 << 10

// Symptoms is what all nodes have recently seen of one function.
type Symptoms struct {
	Function   string
	Routes     []traffic.RouteCounts // the counts of all gateways
	Uncaught   traffic.Uncaught
	Split      *placement.Split // may be nil
	LastChange *admin.Change    // may be nil
	Failed     []*admin.Request // a sample of the requests with a 5xx response; see NeedsCause
}

// NeedsCause reports whether a problem would quote Failed.
func (s *Symptoms) NeedsCause() bool {
	return slices.ContainsFunc(s.Problems(), func(p admin.Problem) bool {
		return p.Kind == admin.ProblemFunctionErrors || p.Kind == admin.ProblemRouteErrors || p.Kind == admin.ProblemSplitErrors
	})
}

// Problems reports what the function's visitors suffer, and what fails outside its responses.
func (s *Symptoms) Problems() (out []admin.Problem) {
	routes := traffic.MergeFindings(s.Routes)
	candidate := s.describeFailingCandidate(routes)
	for _, f := range traffic.Findings(routes, s.changedAt()) {
		if f.IsOutage() {
			message := fmt.Sprintf("function %s fails %s in the last %.0f minutes", s.Function, describeErrors(f.Counts), traffic.FailureWindow.Minutes())
			out = append(out, s.errorProblem(admin.ProblemFunctionErrors, admin.SeverityCritical, message+candidate+s.describeCause(nil)))
			candidate = ""
		} else {
			out = append(out, s.findingProblem(&f))
		}
	}

	if candidate != "" {
		cause := s.describeCause(func(r *admin.Request) bool { return r.Revision == s.Split.Candidate })
		out = append(out, s.errorProblem(admin.ProblemSplitErrors, admin.SeverityWarning, "the traffic split of "+s.Function+" is failing"+candidate+cause))
	}
	out = append(out, s.uncaughtProblems()...)

	for i := range out {
		out[i].Message += describeLastChange(s.LastChange)
	}
	return out
}

func (s *Symptoms) changedAt() time.Time {
	if s.LastChange == nil {
		return time.Time{}
	}
	return s.LastChange.Time
}

func (s *Symptoms) errorProblem(kind admin.ProblemKind, severity admin.Severity, message string) admin.Problem {
	p := functionProblem(kind, severity, s.Function, "perigee tail", message)
	p.Command += " --status 5xx --last 20 --no-follow"
	return p
}

func (s *Symptoms) findingProblem(f *traffic.Finding) admin.Problem {
	report := symptomReports[f.Symptom]
	message := fmt.Sprintf("%.0f%% of the latest requests (%d of %d) to %s %s", 100*f.Share(), f.Errors, f.Requests, describeRoute(s.Function, f.Route), report.what)
	if f.Excused {
		message += ", mostly for one client"
	}
	if f.Others > 0 {
		message += fmt.Sprintf("; %d routes are affected", f.Others+1)
	}
	if f.Symptom == traffic.Failed {
		message += s.describeCause(func(r *admin.Request) bool { return f.Route.Covers(r.Method, r.Path) })
	}
	if report.isAboutTime {
		message += "; `perigee tail --id ID` shows where a request's time went"
	}

	p := functionProblem(report.kind, admin.SeverityInfo, s.Function, "perigee tail", message)
	p.Command += " " + report.filter + " --last 20 --no-follow" + routeFlags(f.Route.Name)
	if f.Warning {
		p.Severity = admin.SeverityWarning
	}
	return p
}

func (s *Symptoms) uncaughtProblems() []admin.Problem {
	count, warning := s.Uncaught.Judge(s.changedAt())
	if count == 0 {
		return nil
	}

	message := fmt.Sprintf("function %s had %d uncaught exceptions outside its responses in the last %.0f minutes", s.Function, count, traffic.FailureWindow.Minutes())
	if s.Uncaught.Text != "" {
		message += "; the latest: " + quote(s.Uncaught.Text)
	}

	p := functionProblem(admin.ProblemUncaughtExceptions, admin.SeverityInfo, s.Function, "perigee logs", message)
	p.Command += " --since 5m"
	if warning {
		p.Severity = admin.SeverityWarning
	}
	return []admin.Problem{p}
}

// describeFailingCandidate returns "" unless the candidate of a running split fails.
func (s *Symptoms) describeFailingCandidate(routes []traffic.RouteCounts) string {
	if s.Split == nil || s.Split.State != placement.SplitRunning {
		return ""
	}
	candidate, others := traffic.Counts(s.Split.Recent.Candidate), traffic.Counts(s.Split.Recent.Live)
	if !traffic.CandidateFails(candidate, routes, s.changedAt()) {
		return ""
	}

	text := fmt.Sprintf("; candidate %s fails %s", s.Split.Candidate, describeErrors(candidate))
	if others.Requests > 0 {
		text += fmt.Sprintf(", against %.0f%% of the others", 100*others.Share())
	}
	if others.Share() < candidate.Share()/2 {
		text += fmt.Sprintf(", so consider `perigee rollback %s`", s.Function)
	}
	return text
}

// describeCause names the most frequent cause among the visitors' requests since the last change. matches may be nil.
func (s *Symptoms) describeCause(matches func(*admin.Request) bool) string {
	var latest time.Time
	for _, r := range s.Failed {
		if r.Time.After(latest) {
			latest = r.Time
		}
	}

	causes := traffic.Causes(slices.DeleteFunc(slices.Clone(s.Failed), func(r *admin.Request) bool {
		isOld := r.Time.Before(s.changedAt()) || latest.Sub(r.Time) > traffic.FailureWindow
		isFromVisitor := r.Trigger == "" && !r.IsObjectEvent()
		return isOld || !isFromVisitor || (matches != nil && !matches(r))
	}))
	if len(causes) == 0 {
		return ""
	}
	return "; most often: " + quote(causes[0].Text())
}

// quote prepares a text that a guest has chosen, which must not look like a suggested command.
func quote(text string) string {
	return strings.ReplaceAll(truncate.WithEllipsis(strings.TrimSuffix(text, "."), maxQuoteBytes), "`", "'")
}

func describeLastChange(c *admin.Change) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("; last change: %s %s at %s", c.Author(), c.Description(), c.Time.UTC().Format(time.RFC3339))
}

func describeErrors(c traffic.Counts) string {
	return fmt.Sprintf("%.0f%% of its requests (%d of %d)", 100*c.Share(), c.Errors, c.Requests)
}

func describeRoute(function string, c *traffic.RouteCounts) string {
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
