package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/ops/failures"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// ErrorRates holds the recent requests of a function. It omits revisions that no longer serve, so a rollback ends a
// problem immediately.
type ErrorRates struct {
	fn        *perigee.Function
	serving   []perigee.RevisionID // includes "", which stands for the requests that did not run
	candidate perigee.RevisionID   // the candidate of a running split, or ""

	all, ofCandidate failures.Minutes
}

// FailingFunctions returns the functions whose counts show failures: production first, and then by the number of errors.
func FailingFunctions(v *perigee.View, releases map[string]Release, rows []admin.TrafficRow, now time.Time) (failing []*ErrorRates) {
	byName := map[string]*ErrorRates{}
	for i := range rows {
		row, fn := &rows[i], v.Desired.Functions[rows[i].Function]
		if fn == nil {
			continue
		}
		if byName[fn.Name] == nil {
			byName[fn.Name] = newErrorRates(fn, releases[fn.Name].Rollout, releases[fn.Name].Split)
		}
		byName[fn.Name].add(row, now)
	}
	for _, rates := range byName {
		if rates.all.Failing() || rates.ofCandidate.Failing() {
			failing = append(failing, rates)
		}
	}
	slices.SortFunc(failing, func(a, b *ErrorRates) int {
		return cmp.Or(cmp.Compare(severityRank(maxSeverity(b.fn)), severityRank(maxSeverity(a.fn))),
			cmp.Compare(b.all.Total().Errors, a.all.Total().Errors), cmp.Compare(a.fn.Name, b.fn.Name))
	})
	return failing
}

func newErrorRates(fn *perigee.Function, rollout *placement.Rollout, split *placement.Split) *ErrorRates {
	r := &ErrorRates{fn: fn, serving: []perigee.RevisionID{"", rollout.Function(fn).Live.ID}}
	if rollout != nil {
		r.serving = append(r.serving, rollout.Before)
	}
	if split != nil && split.State == placement.SplitRunning {
		r.serving, r.candidate = append(r.serving, split.Candidate), split.Candidate
	}
	return r
}

func (r *ErrorRates) add(row *admin.TrafficRow, now time.Time) {
	if slices.Contains(r.serving, row.Revision) {
		r.all.Add(row, now)
	}
	if r.candidate != "" && row.Revision == r.candidate {
		r.ofCandidate.Add(row, now)
	}
}

// Problems returns the function's problem, if any. The latest requests can end a problem only if they are complete.
func (r *ErrorRates) Problems(latest []*admin.Request, complete bool, lastChange *admin.Change) []admin.Problem {
	var changed time.Time
	if lastChange != nil {
		changed = lastChange.Time
	}
	ofCandidate := slices.DeleteFunc(slices.Clone(latest), func(q *admin.Request) bool { return q.Revision != r.candidate })
	all, candidate, name := r.all.Total(), r.ofCandidate.Total(), r.fn.Name
	candidateFails := r.ofCandidate.Failing() && !(complete && r.ofCandidate.Ended(ofCandidate, changed))

	var p admin.Problem
	switch {
	case r.all.Failing() && !(complete && r.all.Ended(latest, changed)):
		p = functionProblem(admin.ProblemFunctionErrors, admin.SeverityCritical, name, "perigee tail",
			fmt.Sprintf("function %s fails %s in the last %.0f minutes", name, describeErrors(all), failures.Window.Minutes()))
	case candidateFails:
		p = functionProblem(admin.ProblemSplitErrors, admin.SeverityWarning, name, "perigee tail", "the traffic split of "+name+" is failing")
		latest = ofCandidate
	default:
		return nil
	}
	p.Command += " --status 5xx --last 20 --no-follow"
	if candidateFails {
		others := failures.Counts{Requests: all.Requests - candidate.Requests, Errors: all.Errors - candidate.Errors}
		p.Message += fmt.Sprintf("; candidate %s fails %s", r.candidate, describeErrors(candidate))
		if others.Requests > 0 {
			p.Message += fmt.Sprintf(", against %.0f%% of the others", 100*others.Share())
		}
		if others.Share() < candidate.Share()/2 {
			p.Message += fmt.Sprintf(", so consider `perigee rollback %s`", name)
		}
	}
	if causes := failures.Causes(slices.DeleteFunc(slices.Clone(latest), func(q *admin.Request) bool { return q.Status < 500 })); len(causes) > 0 {
		// A guest chooses this text, so it must not look like a suggested command.
		p.Message += "; most often: " + strings.ReplaceAll(strings.TrimSuffix(causes[0].Text(), "."), "`", "'")
	}
	p.Message += describeLastChange(lastChange)
	return []admin.Problem{p}
}

func describeLastChange(c *admin.Change) string {
	if c == nil {
		return ""
	}
	return fmt.Sprintf("; last change: %s %s at %s", c.Author(), c.Description(), c.Time.UTC().Format(time.RFC3339))
}

func describeErrors(c failures.Counts) string {
	return fmt.Sprintf("%.0f%% of its requests (%d of %d)", 100*c.Share(), c.Errors, c.Requests)
}

// withoutExplainedErrors drops the error rate of a function if another problem already says why its requests fail.
// It drops the errors of a route if the whole function fails.
func withoutExplainedErrors(problems []admin.Problem) []admin.Problem {
	explained, failing := map[string]bool{}, map[string]bool{}
	for _, p := range problems {
		switch p.Kind {
		case admin.ProblemFunctionErrors:
			failing[p.Subject.Function] = true
		case admin.ProblemBudgetSpent, admin.ProblemFunctionUnavailable, admin.ProblemSecretMissing, admin.ProblemRestore:
			explained[p.Subject.Function] = explained[p.Subject.Function] || (p.Severity == admin.SeverityCritical && p.Subject.Function != "")
		}
	}
	return slices.DeleteFunc(problems, func(p admin.Problem) bool {
		if p.Kind == admin.ProblemRouteErrors {
			return explained[p.Subject.Function] || failing[p.Subject.Function]
		}
		return p.Kind == admin.ProblemFunctionErrors && explained[p.Subject.Function]
	})
}

// UnknownErrorRates reports that the request statistics could not be read.
func UnknownErrorRates(err error) []admin.Problem {
	return clusterProblems(admin.ProblemFunctionErrors, admin.SeverityInfo, "perigee tail --status 5xx --last 20 --no-follow",
		[]string{"the verdict does not cover error rates, because they could not be computed: " + err.Error()})
}

// Relevant removes the requests that are too old, or ran in a revision that no longer serves.
func (r *ErrorRates) Relevant(latest []*admin.Request, now time.Time) []*admin.Request {
	return slices.DeleteFunc(latest, func(q *admin.Request) bool {
		return !slices.Contains(r.serving, q.Revision) || now.Sub(q.Time) > failures.Window+time.Minute
	})
}

// Function returns the name of the function.
func (r *ErrorRates) Function() string { return r.fn.Name }
