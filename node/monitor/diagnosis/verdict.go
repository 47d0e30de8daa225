package diagnosis

import (
	"cmp"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

// This file turns the problems that were found into the verdict for one caller.

const productionEnvironment = "production"

// Verdict weighs the problems, after dropping those that repeat another one. It modifies the slice.
func Verdict(d *perigee.Desired, problems []admin.Problem) admin.Health {
	problems = mergeCertificateProblems(problems)
	return admin.NewHealth(weighByEnvironment(d, withoutExplainedErrors(withoutRepeatedEjections(problems))))
}

// withoutExplainedErrors drops the errors of a function and its routes if another problem already says why its requests fail.
func withoutExplainedErrors(problems []admin.Problem) []admin.Problem {
	explained := map[string]bool{}
	for _, p := range problems {
		switch p.Kind {
		case admin.ProblemBudgetSpent, admin.ProblemFunctionUnavailable, admin.ProblemSecretMissing, admin.ProblemRestore:
			explained[p.Subject.Function] = explained[p.Subject.Function] || p.Severity == admin.SeverityCritical
		}
	}
	return slices.DeleteFunc(problems, func(p admin.Problem) bool {
		return (p.Kind == admin.ProblemFunctionErrors || p.Kind == admin.ProblemRouteErrors) && explained[p.Subject.Function]
	})
}

// SeverityFor returns the severity that a problem has for one of its functions.
func SeverityFor(d *perigee.Desired, p admin.Problem, function string) admin.Severity {
	return weighByEnvironment(d, []admin.Problem{{Severity: p.Severity, Functions: []string{function}}})[0].Severity
}

// EnvironmentName returns the environment of a function, which is never "".
func EnvironmentName(fn *perigee.Function) string {
	return cmp.Or(fn.Live.Manifest.Environment.Name, productionEnvironment)
}

// maxSeverity returns the severity that the problems of a function can have at most. Only production makes a cluster
// critical, and the preview of a broken branch does not affect the verdict at all.
func maxSeverity(fn *perigee.Function) admin.Severity {
	switch EnvironmentName(fn) {
	case productionEnvironment:
		return admin.SeverityCritical
	case perigee.PreviewEnvironment:
		return admin.SeverityInfo
	}
	return admin.SeverityWarning
}

func severityRank(s admin.Severity) int {
	return slices.Index([]admin.Severity{admin.SeverityInfo, admin.SeverityWarning, admin.SeverityCritical}, s)
}

// IsAboutFunctions reports whether a problem lies with its functions, and not with a node or region that they use.
func IsAboutFunctions(p *admin.Problem) bool {
	return len(p.Functions) > 0 && p.Subject.Node == "" && p.Subject.Region == ""
}

// weighByEnvironment lowers the severity of problems that affect no production function.
func weighByEnvironment(d *perigee.Desired, problems []admin.Problem) []admin.Problem {
	for i := range problems {
		p, limit := &problems[i], admin.SeverityInfo
		for _, name := range p.Functions {
			if fn := d.Functions[name]; fn == nil {
				limit = admin.SeverityCritical
			} else if severityRank(maxSeverity(fn)) > severityRank(limit) {
				limit = maxSeverity(fn)
			}
		}
		if IsAboutFunctions(p) && severityRank(limit) < severityRank(p.Severity) {
			p.Severity = limit
		}
	}
	return problems
}

// RestrictToScope removes the functions that a key may not see from the problems.
func RestrictToScope(s *admin.Status, inScope func(function string) bool) {
	var problems []admin.Problem
	for _, p := range s.Problems {
		visible := slices.DeleteFunc(slices.Clone(p.Functions), func(name string) bool { return !inScope(name) })
		if len(visible) == 0 && IsAboutFunctions(&p) {
			continue
		}
		if len(visible) < len(p.Functions) && IsAboutFunctions(&p) {
			p.Message = strings.NewReplacer(strings.Join(p.Functions, ", "), Abbreviate(visible), Abbreviate(p.Functions), Abbreviate(visible)).Replace(p.Message)
		}
		restrictParts(&p, inScope)
		p.Functions = visible
		problems = append(problems, p)
	}
	s.Problems = problems
}
