package dashboard

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
)

// requestList is a live list of requests.
type requestList struct {
	Feed     feedView[*admin.Request]
	Function string // "" = all
	Regions  []*region
}

func requestsPage(v *visit) page {
	list, command := v.followRequests("", "")
	return page{Template: "requests", Title: "Requests", Section: "requests", Commands: []string{command}, Data: list}
}

func requestsTab(v *visit, f *admin.FunctionStatus) page {
	list, command := v.followRequests(f.Name, cmp.Or(f.LogRelay, v.nodeInsideResidency(f.Function)))
	return page{Template: "function-requests", Title: "Requests", Commands: []string{command}, Data: list}
}

// followRequests returns the requests that match the URL's filters, and the command that streams them.
func (v *visit) followRequests(function string, node perigee.NodeID) (requestList, string) {
	status := v.Query.Get("status")
	q := admin.TailQuery{
		Function: function,
		Path:     strings.TrimSpace(v.Query.Get("path")),
		Region:   perigee.Region(v.Query.Get("region")),
		Last:     feedSize,
		Follow:   true,
	}
	if status != "" {
		q.Status = []string{status}
	}
	command := strings.TrimSpace("tail "+function) + flag("status", status) + flag("region", string(q.Region)) + flag("path", q.Path)
	list := follow(v, command, node, func(ctx context.Context, c Cluster, f *feed[*admin.Request]) error {
		return c.Tail(ctx, q, func(e admin.TailEvent) error {
			switch {
			case e.Request != nil:
				f.add(e.Request)
			case e.Resumed:
				f.resume(e.Node)
			case e.Withheld != nil:
				f.withhold(e.Withheld)
			default:
				f.report(e.Node, cmp.Or(e.Error, e.Omitted), e.Missed, e.CaughtUp)
			}
			return nil
		})
	})
	slices.SortStableFunc(list.Items, func(a, b *admin.Request) int { return b.Time.Compare(a.Time) })
	return requestList{list, function, v.regions()}, command
}

func logsTab(v *visit, f *admin.FunctionStatus) page {
	text := strings.ToLower(strings.TrimSpace(v.Query.Get("q")))
	lines := v.followLogs(f, text)
	lines.Items = groupByRequest(lines.Items)
	return page{Template: "function-logs", Title: "Logs", Commands: []string{logsCommand(f.Name, text)}, Data: logList{lines, f.Function}}
}

// logList has log lines of a function.
type logList struct {
	feedView[*admin.LogLine]
	function *perigee.Function
}

// instanceLabel begins the lines of a Workflow's instance.
var instanceLabel = regexp.MustCompile(`^\[([^/\]]+)/(\w[\w-]*)\] `)

// Link returns the page of the instance that has written a line, or else that of its request. No gateway has seen the IDs under
// which an instance runs.
func (l logList) Link(line *admin.LogLine) string {
	if label := instanceLabel.FindStringSubmatch(line.Text); label != nil && slices.Contains(ownWorkflows(l.function), label[1]) {
		return instancePath(l.function.Name, label[1], label[2])
	}
	return "/requests/" + line.Request
}

// groupByRequest takes lines newest first. It keeps the latest request first, but puts the lines of each request in the
// order in which they were written, so that a stack trace reads from the top. Startup lines are grouped by their node.
func groupByRequest(lines []*admin.LogLine) []*admin.LogLine {
	var groups [][]*admin.LogLine
	index := map[string]int{}
	for _, line := range lines {
		key := cmp.Or(line.Request, string(line.Node)+" "+string(line.Revision))
		if _, known := index[key]; !known {
			index[key], groups = len(groups), append(groups, nil)
		}
		groups[index[key]] = slices.Insert(groups[index[key]], 0, line)
	}
	return slices.Concat(groups...)
}

func logsCommand(function, text string) string {
	if text == "" {
		return "logs " + function + " --follow"
	}
	return "logs " + function + " --json | grep -iF -e " + suggest.Quote(text)
}

// followLogs returns the log lines whose request ID or text contains a lower-case text. The search covers all lines that
// the nodes have buffered.
func (v *visit) followLogs(fn *admin.FunctionStatus, text string) feedView[*admin.LogLine] {
	key := logsCommand(fn.Name, text) + " " + v.version // a log stream does not resume a node that has returned
	return follow(v, key, cmp.Or(fn.LogRelay, v.nodeInsideResidency(fn.Function)), func(ctx context.Context, c Cluster, f *feed[*admin.LogLine]) error {
		return c.Logs(ctx, fn.Name, admin.LogsQuery{Follow: true}, func(e admin.LogEvent) error {
			if e.Line == nil {
				f.report(e.Node, cmp.Or(e.Error, e.Omitted), e.Missed, e.CaughtUp)
			} else if strings.Contains(e.Line.Request, text) || strings.Contains(strings.ToLower(e.Line.Text), text) {
				f.add(e.Line)
			}
			return nil
		})
	})
}

// requestView is the data of a request's page.
type requestView struct {
	*admin.Request
	Events []*admin.Request
	Logs   *logList // nil if the function did not run or no longer exists
}

func requestPage(v *visit) page {
	id := strings.ToLower(v.request.PathValue("id"))
	nodes := v.Nodes
	found := query[*admin.RequestLookup]{"request", id, time.Hour, func(ctx context.Context, c Cluster) (*admin.RequestLookup, error) {
		return v.server.lookUpRequest(ctx, c, id, nodes)
	}}.load(v)
	p := page{
		Template: "request",
		Title:    "Request " + id,
		Section:  "requests",
		Commands: []string{"tail" + flag("id", id)},
	}
	if !found.OK {
		p.Template, p.Data, p.Status = "message", sentence(found.Err.Error())+".", http.StatusNotFound
		return p
	}
	if found.Err != nil { // a finished request does not change, so it cannot be stale
		v.Stale = v.Stale[:len(v.Stale)-1]
	}
	r := requestView{Request: found.Value.Request, Events: found.Value.Events}
	if r.Function != "" && !r.Refused {
		if f := v.functionQuery(r.Function).load(v); f.Value != nil {
			r.Logs = &logList{v.followLogs(f.Value, id), f.Value.Function}
			slices.Reverse(r.Logs.Items)
		}
	}
	p.Data = r
	return p
}

// lookUpRequest finds a request. If a residency rule keeps it from the connected node, it asks a node in each other region.
func (s *Server) lookUpRequest(ctx context.Context, c Cluster, id string, nodes []nodeRow) (*admin.RequestLookup, error) {
	l, err := c.LookupRequest(ctx, id)
	if err != nil {
		return nil, err
	}
	asked := map[perigee.Region]bool{}
	for _, n := range nodes {
		if l.Request != nil || l.Withheld == "" || n.Self || n.State != perigee.NodeAlive || asked[n.Region] {
			continue
		}
		asked[n.Region] = nil == s.callNode(ctx, n.ID, func(c Cluster) error {
			other, err := c.LookupRequest(ctx, id)
			l.Request, l.Events = other.Request, other.Events
			return err
		})
	}
	switch {
	case l.Request != nil:
		return &l, nil
	case l.Withheld != "":
		return nil, errors.New(l.Withheld)
	}
	message := "no request with this ID was found. Gateways keep only recent requests, and a deploy key sees only those of its functions"
	for _, n := range l.Missing {
		message += ". Node " + string(n.Node) + " did not respond and may have it"
	}
	return nil, errors.New(message)
}
