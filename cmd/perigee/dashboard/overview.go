package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
)

const (
	overviewFunctions = 10
	overviewChanges   = 5
	overviewProblems  = 4
	maxChanges        = 200 // changes that a page lists or marks
)

type overview struct {
	Status    result[admin.Status]
	Traffic   result[*trafficReport]
	Geography geography
	Functions functionList
	History   result[admin.History]
	Faults    *faultSwitches
}

func overviewPage(v *visit) page {
	livePeriod := v.Ranges()[0]
	status, functions, history := v.statusQuery().start(v), v.functionsQuery().start(v), v.historyQuery("", "").start(v)
	live := v.trafficQuery(livePeriod, admin.TrafficQuery{Groups: []admin.Grouping{admin.ByEntry, byRoute}}).start(v)
	total := v.trafficQuery(v.Range, admin.TrafficQuery{Groups: []admin.Grouping{admin.ByTime, admin.ByFunction, byRoute}}).load(v)

	o := overview{
		Status:    status(),
		Traffic:   total,
		History:   history(),
		Geography: v.geography(live(), livePeriod, total.Value),
	}
	all := functions()
	if slices.ContainsFunc(all.Value, func(f admin.FunctionStatus) bool { return f.Live.Manifest.HasObjects() }) {
		v.drawObjects(&o.Geography.Map, v.stateQuery("").load(v).Value)
	}
	o.Functions = newFunctionList(all, o.Status, total, admin.ByFunction, "")
	o.Functions.sort("")
	o.Functions.Rows = o.Functions.Rows[:min(len(o.Functions.Rows), overviewFunctions)]
	o.Faults = v.faultSwitches(&o.Geography.Map)
	return page{
		Template: "overview",
		Title:    "Overview",
		Section:  "overview",
		Commands: []string{"status", "ls", "history"},
		Data:     o,
	}
}

// RecentChanges returns the changes that the overview lists.
func (o overview) RecentChanges() []admin.Change {
	return o.History.Value.Changes[:min(len(o.History.Value.Changes), overviewChanges)]
}

// Releases returns the changes that the overview's charts mark. Those of secrets, caches and other environments than
// production would hide the lines.
func (o overview) Releases() []admin.Change {
	production := map[string]bool{"": true}
	for _, f := range o.Functions.Functions.Value {
		production[f.Name] = environmentOf(&f) == productionEnvironment
	}
	minor := []admin.Action{admin.ActionSecretSet, admin.ActionSecretRemove, admin.ActionCachePurge}
	return slices.DeleteFunc(slices.Clone(o.History.Value.Changes), func(c admin.Change) bool {
		return !production[c.Function] || slices.Contains(minor, c.Action)
	})
}

// SplitProblems returns the problems that the overview shows, and those that it folds away. Notes make way for trouble.
func (o overview) SplitProblems() [2][]admin.Problem {
	all := o.Status.Value.Problems
	shown := len(all)
	if firstNote := slices.IndexFunc(all, func(p admin.Problem) bool { return p.Severity == admin.SeverityInfo }); firstNote > 0 {
		shown = firstNote
	}
	shown = min(shown, overviewProblems)
	return [2][]admin.Problem{all[:shown], all[shown:]}
}

// VerdictHealth classifies the verdict. An old verdict says nothing about the present.
func (o overview) VerdictHealth() health {
	if o.Status.Err != nil {
		return neutral
	}
	if o.Status.Value.Verdict == admin.VerdictHealthy && o.Functions.Troubled > 0 {
		return warning
	}
	return map[admin.Verdict]health{admin.VerdictHealthy: good, admin.VerdictDegraded: warning, admin.VerdictCritical: bad}[o.Status.Value.Health.Verdict]
}

func (v *visit) statusQuery() query[admin.Status] {
	return query[admin.Status]{"status", "", v.refreshInterval(), func(ctx context.Context, c Cluster) (admin.Status, error) {
		return c.ClusterStatus(ctx)
	}}
}

// problemsOf returns the problems that match.
func problemsOf(status result[admin.Status], match func(admin.Problem) bool) []admin.Problem {
	return slices.DeleteFunc(slices.Clone(status.Value.Health.Problems), func(p admin.Problem) bool { return !match(p) })
}

// ProblemText returns a problem's message without its details and the last change, which the pages show in their own way.
func (v *visit) ProblemText(p admin.Problem) string {
	text, _ := display.FoldProblem(p)
	text, _, _ = strings.Cut(text, "; last change: ")
	return suggest.Complete(text, v.server.cfg.Flags)
}

// ProblemLink returns the tab of a function that shows most about one of its problems.
func (*visit) ProblemLink(p admin.Problem) string {
	path := "/functions/" + p.Subject.Function
	switch p.Kind {
	case admin.ProblemWorkflowFailing:
		return path + "/workflows?status=errored"
	case admin.ProblemWorkflowOverdue, admin.ProblemWorkflowStalled:
		return path + "/workflows"
	}
	return path
}

// ProblemDetails returns the lines of a hint that the pages fold away.
func (v *visit) ProblemDetails(p admin.Problem) []string {
	p.Message = suggest.Complete(p.Message, v.server.cfg.Flags)
	_, details := display.FoldProblem(p)
	return details
}

// ProblemCommand returns a problem's command with the flags that select this cluster.
func (v *visit) ProblemCommand(p admin.Problem) string {
	return suggest.Complete(p.Command, v.server.cfg.Flags)
}

// historyQuery has a long lifetime, because every change also changes the cluster's version.
func (v *visit) historyQuery(function, author string) query[admin.History] {
	q := admin.HistoryQuery{Function: function, Key: author, Limit: maxChanges}
	return query[admin.History]{"changes", fmt.Sprintf("%q %q", function, author), 30 * time.Second, func(ctx context.Context, c Cluster) (admin.History, error) {
		return c.History(ctx, q)
	}}
}

func changesPage(v *visit) page {
	function, author := strings.TrimSpace(v.Query.Get("function")), strings.TrimSpace(v.Query.Get("by"))
	command := "history"
	if function != "" {
		command += " " + suggest.Quote(function)
	}
	return page{
		Template: "changes",
		Title:    "Changes",
		Section:  "changes",
		Commands: []string{command + flag("by", author)},
		Data:     v.historyQuery(function, author).load(v),
	}
}

// requestIDPattern matches a request ID, by itself or in a pasted Perigee-Receipt header.
var requestIDPattern = regexp.MustCompile(`(?:^|\bid=)([0-9a-f]{12,64})(?:$|[;,\s])`)

// serveSearch redirects to the function, node, region, request or Workflow instance that the text names, or else to the matching functions.
func (s *Server) serveSearch(w http.ResponseWriter, r *http.Request) {
	v := s.newVisit(r, navigationPatience)
	text := strings.ToLower(strings.TrimSpace(v.Query.Get("q")))
	var target string
	if v.loadNodes() {
		for _, n := range v.Nodes {
			if string(n.ID) == text {
				target = "/nodes/" + url.PathEscape(text)
			} else if string(n.Region) == text || strings.EqualFold(n.City, text) {
				target = localURL("/nodes", url.Values{"region": {string(n.Region)}})
			}
		}
		functions := v.functionsQuery().load(v).Value
		if slices.ContainsFunc(functions, func(f admin.FunctionStatus) bool { return f.Name == text }) {
			target = "/functions/" + url.PathEscape(text)
		}
		if target == "" {
			target = v.findInstance(functions, strings.TrimSpace(v.Query.Get("q")))
		}
	}
	if id := requestIDPattern.FindStringSubmatch(text); id != nil && target == "" {
		target = "/requests/" + id[1]
	}
	http.Redirect(w, r, cmp.Or(target, localURL("/functions", url.Values{"q": {text}})), http.StatusSeeOther)
}
