package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/cmd/perigee/display"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
)

// warnIfLastAllowedNode names the functions that become unavailable when the chosen node leaves service, and reports whether
// there are any. Errors are ignored, because they must not prevent a drain or a removal.
func warnIfLastAllowedNode(cmd *cobra.Command, p *admin.UserClient, chosen func(admin.NodeStatus) bool) bool {
	nodes, _ := p.Nodes(cmd.Context())
	functions, _ := p.Functions(cmd.Context())
	regions, _ := p.Regions(cmd.Context())
	i := slices.IndexFunc(nodes, chosen)
	if i < 0 {
		return false
	}

	names := servedOnlyBy(nodes[i].ID, nodes, functions, perigee.NewRegions(regions))
	if len(names) > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: requests to %s will fail, because %s is the only running node that the placement allows: start another node, or use `perigee placement set`; "+
			"`perigee show %s` says what excludes the others\n", display.List(names), nodes[i].ID, names[0])
	}
	return len(names) > 0
}

// servedOnlyBy returns the functions for which a node is the only allowed one in service.
func servedOnlyBy(id perigee.NodeID, nodes []admin.NodeStatus, functions []admin.FunctionStatus, regions *perigee.Regions) (names []string) {
	for _, fn := range functions {
		var allowed []perigee.NodeID
		for _, n := range nodes {
			// Only the plan knows whether the node has the sandbox service or the disk space that the function needs.
			isUnable := slices.ContainsFunc(fn.Plan.Verdicts, func(v placement.Verdict) bool {
				return v.Node == n.ID && (v.Reason == placement.ReasonNotAllowed || v.Reason == placement.ReasonDiskFull)
			})
			if _, ok := placement.Allowed(fn.Policy(), n.NodeClaims, regions); ok && n.Routable() && !isUnable {
				allowed = append(allowed, n.ID)
			}
		}
		if len(allowed) == 1 && allowed[0] == id {
			names = append(names, fn.Name)
		}
	}
	return names
}
