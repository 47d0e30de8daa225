package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/perigee-edge/perigee"
)

// Faults simulates outages in a local cluster. Its methods must be safe for concurrent use.
type Faults interface {
	RegionStopped(perigee.Region) bool
	SetRegionStopped(ctx context.Context, r perigee.Region, stopped bool) error
	LinkCut(a, b perigee.Region) bool
	SetLinkCut(a, b perigee.Region, cut bool)
}

// faultSwitches holds a switch for each region and for each link between two regions.
type faultSwitches struct{ Regions, Links []faultSwitch }

type faultSwitch struct {
	Label    string
	From, To perigee.Region // To is "" for a region
	Failed   bool
}

// faultSwitches returns the switches, or nil if there are none. It also draws the cut links on the map.
func (v *visit) faultSwitches(m *worldMap) *faultSwitches {
	faults, regions := v.server.cfg.Faults, v.regions()
	if faults == nil || len(regions) < 2 {
		return nil
	}
	s := &faultSwitches{}
	for i, a := range regions {
		s.Regions = append(s.Regions, faultSwitch{Label: a.City, From: a.Code, Failed: faults.RegionStopped(a.Code)})
		for _, b := range regions[i+1:] {
			link := faultSwitch{fmt.Sprintf("%s–%s", a.Code, b.Code), a.Code, b.Code, faults.LinkCut(a.Code, b.Code)}
			s.Links = append(s.Links, link)
			if link.Failed {
				m.drawCut(a.Code, b.Code)
			}
		}
	}
	return s
}

// serveFault sets a switch: ?region=A&failed=true for a region, and with &to=B for a link.
func (s *Server) serveFault(w http.ResponseWriter, r *http.Request) {
	v := s.newVisit(r, updatePatience)
	from, to := perigee.Region(v.Query.Get("region")), perigee.Region(v.Query.Get("to"))
	failed, err := strconv.ParseBool(v.Query.Get("failed"))
	exists := func(code perigee.Region) bool {
		return slices.ContainsFunc(v.Nodes, func(n nodeRow) bool { return n.Region == code })
	}
	if err != nil || !v.loadNodes() || !exists(from) || (to != "" && !exists(to)) || from == to {
		http.Error(w, "expected failed=true or false, and one or two different regions of the cluster", http.StatusBadRequest)
		return
	}
	if to != "" {
		s.cfg.Faults.SetLinkCut(from, to, failed)
	} else if err := s.cfg.Faults.SetRegionStopped(s.ctx, from, failed); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
