package diagnosis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/storage/group"
)

// Groups returns the sorted groups that a filter selects: all for "", those of a function, or one such as chat@3.
func (s *StateSurvey) Groups(filter string) []group.Key {
	keys := slices.DeleteFunc(group.Keys(s.View), func(key group.Key) bool {
		isSelected := filter == "" || filter == key.Function || filter == key.String()
		return !isSelected || (key.Cell == 0 && key.LatestPrimary(s.View) == nil) || s.hasRetired(key)
	})
	slices.SortFunc(keys, func(a, b group.Key) int {
		return cmp.Or(cmp.Compare(a.Function, b.Function), cmp.Compare(a.Cell, b.Cell))
	})
	return keys
}

// hasRetired reports whether any node knows that a cell has retired. Nodes delete their replicas as they hear of that, which may
// be before this one does, so the cell would seem lost.
func (s *StateSurvey) hasRetired(key group.Key) bool {
	h := key.LatestPrimary(s.View)
	if key.Cell == 0 || h == nil {
		return false
	}

	name := key.String()
	for _, report := range s.Reports {
		if closed, ok := report.RetiredCells[name]; ok && closed == group.IDOf(h) {
			return true
		}
	}
	return false
}

// replicasOf returns all replicas of a report, by the names of their groups.
func replicasOf(report group.Report) map[string]group.LocalReplica {
	all := map[string]group.LocalReplica{}
	maps.Copy(all, report.Functions)
	maps.Copy(all, report.Cells)
	return all
}

// cellContents returns the users' word for what the cells of a function store.
func cellContents(v *perigee.View, function string) string {
	switch fn := v.Desired.Functions[function]; {
	case fn == nil || !fn.Live.Manifest.HasTenants():
		return "Durable Objects"
	case fn.Live.Manifest.HasObjects():
		return "Durable Objects and tenants"
	}
	return "tenants"
}

// objectOutage continues the explanation of a group's outage with the calls to Durable Objects and tenants that fail.
func (s *StateSurvey) objectOutage(key group.Key) string {
	cell, _ := group.FindCell(s.View, key)
	contents := cellContents(s.View, key.Function)
	switch {
	case !group.HasCells(s.View, key.Function):
		return ""
	case !cell.Directory:
		return "; meanwhile, calls to the " + contents + " in this cell fail"
	case cell.Jurisdiction == objectid.Anywhere:
		return "; this group is a directory, so calls to its own " + contents + " and to new names fail, while those in other cells keep working"
	}
	text := fmt.Sprintf("; this cell is the directory of the jurisdiction %q, so calls to its own %s and to new names there fail", cell.Jurisdiction, contents)
	if up, _ := s.countAllowedNodes(key); up == 0 {
		text += fmt.Sprintf(", and no allowed node in %s is up", cell.Jurisdiction.Group())
	}
	return text
}

func (s *StateSurvey) countAllowedNodes(key group.Key) (up, all int) {
	for id, p := range s.View.Observed.Nodes {
		if _, ok := key.MayStore(s.View, p.NodeClaims); !ok || s.View.Desired.Revoked[id] {
			continue
		}
		all++
		if s.isUp(id) {
			up++
		}
	}
	return up, all
}

// jurisdictionHints reports the jurisdictions whose objects are less safe than the rest of their function.
func (s *StateSurvey) jurisdictionHints() (out []admin.Problem) {
	const voters = 3
	for _, key := range s.Groups("") {
		cell, _ := group.FindCell(s.View, key)
		if key.Cell == 0 || !cell.Directory || s.View.Desired.Functions[key.Function] == nil {
			continue
		}
		_, within := s.countAllowedNodes(key)
		_, anywhere := s.countAllowedNodes(group.Main(key.Function))
		if within < min(anywhere, voters) {
			out = append(out, stateProblem(admin.ProblemStateFewNodes, admin.SeverityInfo, []string{key.Function}, fmt.Sprintf(
				"the %s of %s with the jurisdiction %q have only %d of the %d nodes that automatic failover needs: join nodes in %s",
				cellContents(s.View, key.Function), key.Function, cell.Jurisdiction, within, voters, cell.Jurisdiction.Group())))
		}
	}
	return out
}

// RegionLossHints names the Durable Objects that the loss of one region would cut off. A cell takes the nearest nodes, so it has
// its majority in any region with two. The hint therefore applies before the first object exists.
func RegionLossHints(v *perigee.View, functions ...*perigee.Function) (out []admin.Problem) {
	for _, fn := range functions {
		m := &fn.Live.Manifest
		if !m.PlacesObjects() || m.Environment.IsPreview() || fn.Policy().Survive == perigee.SurviveRegion {
			continue
		}
		nodes := map[string]int{}
		for id, p := range v.Observed.Nodes {
			if _, ok := group.MayStore(v, fn.Name, p.NodeClaims); ok && !v.Desired.Revoked[id] {
				nodes[string(p.Region)]++
			}
		}
		regions := slices.DeleteFunc(slices.Sorted(maps.Keys(nodes)), func(r string) bool { return nodes[r] < 2 })
		classes := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Objects)), func(c string) bool { return m.Objects[c].Deleted || m.Objects[c].Function != "" })
		if len(nodes) < 2 || len(regions) == 0 || len(classes) == 0 {
			continue
		}
		remedy := fmt.Sprintf("run `perigee placement set %s --survive region`", fn.Name)
		if len(nodes) < 3 {
			remedy = "add an allowed node in a third region and " + remedy
		}
		out = append(out, stateProblem(admin.ProblemObjectsInOneRegion, admin.SeverityInfo, []string{fn.Name}, fmt.Sprintf(
			"losing the region %s would cut all callers off from the Durable Objects of %s that live there (%s):\n"+
				"- to prevent that, %[5]s, which makes each call wait for another region\n"+
				"- `perigee objects ls %[2]s %[4]s` shows their nodes",
			strings.Join(regions, " or "), fn.Name, Abbreviate(classes), classes[0], remedy)))
	}
	return out
}
