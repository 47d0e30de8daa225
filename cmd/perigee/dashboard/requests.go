package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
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
	search, flags := v.search()
	q := admin.TailQuery{
		Search:   search,
		Function: function,
		Path:     strings.TrimSpace(v.Query.Get("path")),
		Region:   perigee.Region(v.Query.Get("region")),
		Last:     feedSize,
		Follow:   true,
	}
	if status != "" {
		q.Status = []string{status}
	}
	if millis, err := strconv.ParseUint(v.Query.Get("ms"), 10, 32); err == nil {
		q.MinDuration = time.Duration(millis) * time.Millisecond
		flags += flag("min-duration", q.MinDuration.String())
	}
	command := strings.TrimSpace("tail "+function) + flag("status", status) + flag("region", string(q.Region)) + flag("path", q.Path) + flags
	list := follow(v, command, node, func(ctx context.Context, c Cluster, f *feed[*admin.Request]) error {
		return c.Tail(ctx, q, func(e admin.TailEvent) error {
			switch {
			case e.Request != nil:
				f.add(e.Request)
			case e.Kept != nil:
				f.describe(e.Node, e.Kept)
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

// search returns the URL's filters that apply to both requests and logs, and their flags.
func (v *visit) search() (s admin.Search, flags string) {
	bound := func(name string) time.Time {
		t, err := time.ParseInLocation("2006-01-02T15:04", v.Query.Get(name), time.Local)
		if err == nil { // the form cannot hold another value, so it shows an empty field
			flags += flag(name, t.Format(time.RFC3339))
		}
		return t
	}
	s.Since = bound("since")
	s.Until = bound("until")
	s.Host = strings.TrimSpace(v.Query.Get("host"))
	s.Text = strings.TrimSpace(v.Query.Get("q"))
	return s, flags + flag("host", s.Host) + flag("text", s.Text)
}

func logsTab(v *visit, f *admin.FunctionStatus) page {
	search, flags := v.search()
	lines := v.followLogs(f, search)
	lines.Items = groupByRequest(lines.Items)
	return page{Template: "function-logs", Title: "Logs", Commands: []string{"logs " + f.Name + cmp.Or(flags, " --follow")}, Data: logList{lines, f.Function}}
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

// followLogs returns the latest log lines that match a search.
func (v *visit) followLogs(fn *admin.FunctionStatus, search admin.Search) feedView[*admin.LogLine] {
	key := fmt.Sprintf("logs %s %q %s", fn.Name, search, v.version) // a log stream does not resume a node that has returned
	return follow(v, key, cmp.Or(fn.LogRelay, v.nodeInsideResidency(fn.Function)), func(ctx context.Context, c Cluster, f *feed[*admin.LogLine]) error {
		return c.Logs(ctx, fn.Name, admin.LogsQuery{Search: search, Last: feedSize, Follow: true}, func(e admin.LogEvent) error {
			switch l := e.Line; {
			case l != nil:
				if search.Matches(l.Time, l.Host, l.Request, l.Text) { // an earlier release ignores the search
					f.add(l)
				}
			case e.Kept != nil:
				f.describe(e.Node, e.Kept)
			case e.Missed > 0 && e.Node == "": // older lines than the page shows
			default:
				f.report(e.Node, cmp.Or(e.Error, e.Omitted), e.Missed, e.CaughtUp)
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
			r.Logs = &logList{v.followLogs(f.Value, admin.Search{Request: id}), f.Value.Function}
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
	message := "no request with this ID was found. Gateways keep failed and slow requests for seven days and others only briefly, and a deploy key sees only those of its functions"
	for _, n := range l.Missing {
		message += ". Node " + string(n.Node) + " did not respond and may have it"
	}
	return nil, errors.New(message)
}
