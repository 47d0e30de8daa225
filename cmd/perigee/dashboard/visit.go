package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/sys/suggest"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// visit is one rendering of a page. It holds the request and the data that all pages need.
type visit struct {
	server   *Server
	request  *http.Request
	deadline time.Time // until when to wait for values that have a usable predecessor

	Now   time.Time
	Query url.Values
	Range timeRange

	Nodes       []nodeRow
	Self        nodeRow     // the node that answers the queries
	Unreachable error       // why the nodes could not be listed
	Stale       []staleData // values that are shown although they could not be refreshed

	catalogue *perigee.Regions
	version   string // changes with the cluster's metadata and with the state of any node
}

type staleData struct {
	Subject string
	At      time.Time
	Err     error
}

// timeRange is a choice of the period that a page covers.
type timeRange struct {
	Name, Text   string
	Length, Step time.Duration
}

// Ranges lists the periods. The first one is also the period of the map.
func (*visit) Ranges() []timeRange {
	return []timeRange{
		{"5m", "last 5 minutes", 5 * time.Minute, time.Minute},
		{"1h", "last hour", time.Hour, time.Minute},
		{"6h", "last 6 hours", 6 * time.Hour, 5 * time.Minute},
		{"24h", "last 24 hours", 24 * time.Hour, 15 * time.Minute},
	}
}

func (s *Server) newVisit(r *http.Request, patience time.Duration) *visit {
	now := time.Now()
	return &visit{server: s, request: r, deadline: now.Add(patience), Now: now, Query: r.URL.Query()}
}

func (v *visit) parseRange() error {
	name := cmp.Or(v.Query.Get("range"), "1h")
	for _, v.Range = range v.Ranges() {
		if v.Range.Name == name {
			return nil
		}
	}
	return fmt.Errorf("invalid range %.40q: use 5m, 1h, 6h or 24h", name)
}

// wait waits until done is closed. With a fallback, it gives up at the visit's deadline.
func (v *visit) wait(done <-chan struct{}, hasFallback bool) {
	var timeout <-chan time.Time
	if hasFallback {
		timeout = time.After(time.Until(v.deadline))
	}
	select {
	case <-done:
	case <-timeout:
	case <-v.request.Context().Done():
	}
}

// loadNodes loads the nodes and regions. It reports false if the cluster has never responded.
func (v *visit) loadNodes() bool {
	nodes := query[[]admin.NodeStatus]{"nodes", "", 2 * time.Second, v.server.queryNodes}.load(v)
	v.Unreachable = nodes.Err
	if !nodes.OK {
		return false
	}
	var version strings.Builder
	for _, n := range nodes.Value {
		fmt.Fprint(&version, n.State, n.Draining)
		if n.Self {
			fmt.Fprint(&version, n.ID, n.Digest)
		}
	}
	v.version = version.String()
	regions := query[[]perigee.RegionInfo]{"regions", "", time.Minute, func(ctx context.Context, c Cluster) ([]perigee.RegionInfo, error) {
		return c.Regions(ctx)
	}}.load(v)
	v.catalogue = perigee.BuiltinRegions().With(regions.Value...)
	for _, n := range nodes.Value {
		row := nodeRow{NodeStatus: n, City: v.City(n.Region)}
		v.Nodes = append(v.Nodes, row)
		if n.Self {
			v.Self = row
		}
	}
	slices.SortFunc(v.Nodes, func(a, b nodeRow) int { return cmp.Compare(a.ID, b.ID) })
	return true
}

// refreshInterval is the lifetime of values that change by themselves. It grows with the cluster, because most of them
// cost a request to every node.
func (v *visit) refreshInterval() time.Duration {
	return min(30*time.Second, max(4*time.Second, time.Duration(len(v.Nodes))*400*time.Millisecond))
}

// nodeInsideResidency returns a node through which a function's logs and requests may pass, or "" if the shared
// connection will do. If no such node is up, the shared connection's refusal names the rule.
func (v *visit) nodeInsideResidency(fn *perigee.Function) perigee.NodeID {
	var found perigee.NodeID
	for _, n := range v.Nodes {
		if _, ok := placement.WithinResidency(fn.Policy().Residency, n.NodeClaims, v.catalogue); ok && n.Self {
			return ""
		} else if ok && n.State == perigee.NodeAlive {
			found = cmp.Or(found, n.ID)
		}
	}
	return found
}

// City returns the name of a region's city, or the region's code if it is not in the catalogue.
func (v *visit) City(code perigee.Region) string {
	info, _ := v.catalogue.Lookup(code)
	return cmp.Or(info.City, string(code))
}

// Command returns the CLI command with these arguments for this cluster.
func (v *visit) Command(args string) string {
	return suggest.Complete("perigee "+args, v.server.cfg.Flags)
}

// Path returns the page's URL without its query.
func (v *visit) Path() string { return localURL(v.request.URL.EscapedPath(), nil) }

// With returns the page's URL with one parameter changed. An empty value removes the parameter.
func (v *visit) With(name string, value any) string {
	q := maps.Clone(v.Query)
	q.Del("page")
	q.Set(name, fmt.Sprint(value))
	if q.Get(name) == "" {
		q.Del(name)
	}
	return localURL(v.Path(), q)
}

// localURL joins a path and a query. It reduces leading slashes to one, because two would name another host.
func localURL(path string, q url.Values) string {
	return strings.TrimSuffix("/"+strings.TrimLeft(path, "/")+"?"+q.Encode(), "?")
}
