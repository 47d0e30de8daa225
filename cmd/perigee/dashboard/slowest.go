package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	recorded "github.com/perigee-edge/perigee/node/monitor/traffic"
	"github.com/perigee-edge/perigee/placement/routestats"
)

// slowRequests is the data of a function's tab with the slowest requests.
type slowRequests struct {
	Routes  []slowRoute // ordered by their slowest request
	Missing []string    // why the requests of some nodes are not included
}

type slowRoute struct {
	Name     string
	Requests []*admin.Request
}

func slowestTab(v *visit, f *admin.FunctionStatus) page {
	node := cmp.Or(f.LogRelay, v.nodeInsideResidency(f.Function))
	slow := query[slowRequests]{"slow requests", f.Name, 2 * v.refreshInterval(), func(ctx context.Context, _ Cluster) (s slowRequests, err error) {
		err = v.server.callNode(ctx, node, func(c Cluster) error { return s.load(ctx, c, f.Name) })
		return s, err
	}}.load(v)
	return page{
		Template: "function-slowest",
		Title:    "Slow requests",
		Commands: []string{"tail " + f.Name + " --min-duration 100ms --no-follow"},
		Data:     slow,
	}
}

func (s *slowRequests) load(ctx context.Context, c Cluster, function string) error {
	q := admin.TailQuery{Function: function, Slowest: 3, Last: 90, Search: lastDay()}
	var events []admin.TailEvent
	err := c.Tail(ctx, q, func(e admin.TailEvent) error {
		if e.Request != nil {
			events = append(events, e)
		} else if e.Error != "" {
			s.Missing = append(s.Missing, fmt.Sprintf("The requests of %s are missing: %s", e.Node, e.Error))
		}
		return nil
	})
	for _, e := range recorded.Slowest(events, &q) {
		name := routestats.RouteOf(e.Request.Method, e.Request.Path)
		i := slices.IndexFunc(s.Routes, func(r slowRoute) bool { return r.Name == name })
		if i < 0 {
			i, s.Routes = len(s.Routes), append(s.Routes, slowRoute{Name: name})
		}
		s.Routes[i].Requests = append(s.Routes[i].Requests, e.Request)
	}
	return err
}

// partBar is a segment of the bar that shows where a request's time went.
type partBar struct {
	display.Part
	X     float64 // from 0 to 1, like Share
	Color string  // a class of graphics.css
}

// partColors gives related kinds one color on every page. The remaining kinds are the platform's own time.
var partColors = map[string]string{
	"compute": "c0", "instance": "c0",
	"state": "c1", "sql": "c1", "transaction": "c1", "blob": "c1", "send": "c1",
	"object": "c2", "function": "c2", "host": "c2", "service": "c2",
	"network": "c3", "replicas": "c3", "transfer": "c3",
	"timer": "c4",
}

func partBars(r *admin.Request) (bars []partBar) {
	x := 0.0
	for _, p := range display.Parts(r.Parts) {
		bars = append(bars, partBar{p, x, cmp.Or(partColors[p.Kind], "c5")})
		x += p.Share
	}
	return bars
}
