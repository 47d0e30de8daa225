package placement

import "github.com/perigee-edge/perigee"

// PlanFunction plans one function over nodes, which must not include revoked ones. To plan many functions, NewPlanner
// is cheaper.
func PlanFunction(fn *perigee.Function, nodes map[perigee.NodeID]*perigee.Peer, regions *perigee.Regions) Plan {
	return newPlanner(nodes, nil, regions).Plan(fn)
}
