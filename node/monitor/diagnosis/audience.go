package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/group"
)

// This file decides what other nodes and functions learn about a problem. Its kind and subject are metadata, which every
// node may have. Its message can quote an exception or the name of an object, which are subject to residency.

// ForReceiver returns the warnings and critical problems that may be sent to a function as events. It omits the
// function's own problems, because its failure to handle one event would cause the next.
func ForReceiver(v *perigee.View, problems []admin.Problem, receiver *perigee.Function, inScope func(function string) bool) (out []admin.Problem) {
	status := admin.Status{Health: admin.Health{Problems: problems}}
	RestrictToScope(&status, inScope)

	for _, p := range weighByEnvironment(v.Desired, status.Problems) {
		isOwn := IsAboutFunctions(&p) && slices.Equal(p.Functions, []string{receiver.Name})
		if isOwn || p.Severity == admin.SeverityInfo {
			continue
		}
		p.Functions = slices.DeleteFunc(p.Functions, func(name string) bool { return name == receiver.Name })

		out = append(out, confine(v, p, func(residency []string) bool {
			return placement.Loosens(receiver.Policy(), &perigee.Policy{Residency: residency}, v.Desired.Regions) == ""
		}))
	}
	return out
}

// ForNode returns this node's own problems as another node may see them. It modifies the slice.
func ForNode(v *perigee.View, problems []admin.Problem, node perigee.NodeClaims) []admin.Problem {
	peer := v.Observed.Nodes[node.ID]
	for i, p := range problems {
		// A node that does not know the kind would pass its message on to any function that receives problem events.
		wouldLeak := peer != nil && feature.Predates(peer, feature.Feature(admin.DescribeProblem(string(p.Kind)).Level))
		problems[i] = confine(v, p, func(residency []string) bool {
			_, ok := placement.WithinResidency(residency, node, v.Desired.Regions)
			return ok && (!wouldLeak || len(residency) == 0)
		})
	}
	return problems
}

// confine replaces a message that quotes a function, unless its reader is within every residency of that function.
func confine(v *perigee.View, p admin.Problem, isWithin func(residency []string) bool) admin.Problem {
	if !admin.DescribeProblem(string(p.Kind)).QuotesGuest {
		return p
	}

	for _, name := range p.Functions {
		fn := v.Desired.Functions[name] // the residency of a removed function is unknown
		if fn == nil || slices.ContainsFunc(residencies(v, fn), func(r []string) bool { return !isWithin(r) }) {
			p.Message = fmt.Sprintf("function %s has the problem %s, whose details must stay within its residency: see `perigee logs %[1]s`", name, p.Kind)
			p.Command, _, _ = strings.Cut(p.Command, pathFlag)
			break
		}
	}
	return p
}

// residencies returns the residency of a function, and the jurisdictions of its objects.
func residencies(v *perigee.View, fn *perigee.Function) [][]string {
	list := [][]string{fn.Policy().Residency}
	for _, cell := range group.Cells(v, fn.Name) {
		if j := cell.Key.Jurisdiction(); j != objectid.Anywhere {
			list = append(list, []string{j.Group()})
		}
	}
	return list
}
