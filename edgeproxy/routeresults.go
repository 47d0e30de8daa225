package edgeproxy

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// RouteResults returns what this gateway has measured for the routes of a function's live revision, in no particular
// order. The results name paths and hosts, so they must stay within the function's residency.
func (p *Proxy) RouteResults(function string) (out []placement.RouteResult) {
	r := (*p.functionRouting.table.Load())[function]
	if r == nil || r.liveStats.Load() == nil {
		return nil
	}
	s := r.liveStats.Load()
	inUse := map[perigee.Region]bool{} // results from other regions are out of date
	for _, n := range p.cfg.View().Observed.Nodes {
		inUse[n.Region] = inUse[n.Region] || (n.Routable() && n.Revisions[s.revision] > perigee.Absent)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, class := range s.classes {
		if result, ok := class.result(key); ok && inUse[result.Runs] {
			out = append(out, result)
		}
	}
	return out
}

func (c *requestClass) result(key classKey) (placement.RouteResult, bool) {
	m := c.Measured()
	return placement.RouteResult{
		Route:       c.label,
		Host:        key.host,
		Credentials: key.credentials,
		Runs:        m.Region,
		Requests:    m.Requests,
		Median:      m.Median,
		Nearest:     m.Nearest,
	}, m.Requests > 0 && key.route != ""
}
