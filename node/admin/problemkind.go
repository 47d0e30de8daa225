package admin

import "slices"

// ProblemKinds describes each kind of problem once. The summary of `perigee status`, the dashboard's badges and
// the manual's reference read its table, and a test compares the table with the alert rules.
//
// To add a kind, declare its constant in problems.go, add an entry to ProblemKinds, and report it from package diagnosis. Metrics,
// the alert PerigeeProblem and problem events need no change.

// ProblemInfo describes a kind of problem.
type ProblemInfo struct {
	Name        string // the value of its admin.ProblemKind
	Severity    string // the severities that it can have, in words
	Description string // sentences in Markdown, without links

	// QuotesGuest is set if the message can contain text from a function, such as an exception, a file name or the name of
	// an object. Such a message stays within the function's residency.
	QuotesGuest bool
	// Level is the feature level from which nodes know that the kind quotes a guest. It is 0 if all supported releases know that.
	Level uint32

	// AboutMachines is set for advice on the number or the locations of the machines. The simulated cluster of `perigee dev`
	// does not report it.
	AboutMachines bool

	// Headline names the problem in the summary of the status. Without one, the summary only counts it.
	Headline ProblemHeadline
	// Badge labels the affected functions in the dashboard. Without one, a function's own problem gets a general label.
	Badge string

	// Alerts lists the rules that report every case of this kind, in place of PerigeeProblem.
	Alerts []string
	// AlsoAlerts lists the rules that report some cases from other metrics, in addition to PerigeeProblem.
	AlsoAlerts []string
}

// ProblemHeadline has the formats for the name of one subject, and for the number of several.
type ProblemHeadline struct{ One, Many string }

// DescribeProblem returns a kind, or the zero ProblemInfo for one that only a later release knows.
func DescribeProblem(name string) ProblemInfo {
	if i := slices.IndexFunc(ProblemKinds, func(k ProblemInfo) bool { return k.Name == name }); i >= 0 {
		return ProblemKinds[i]
	}
	return ProblemInfo{}
}
