package manifest

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
)

// MayRelay reports whether output that must stay within a group of regions may pass through a node. The group may be "".
func MayRelay(v *perigee.View, within string, node perigee.NodeClaims) bool {
	return within == "" || slices.Contains(v.Desired.Regions.Groups(node.Region), within)
}

// RelayNotice tells a user why some requests and log lines of the node holder are missing.
func RelayNotice(within string, relay, holder perigee.NodeID) string {
	return fmt.Sprintf("the records of objects and tenants that stay in %s are not shown, because node %s is outside it: run this command on a node inside it, such as %s", within, relay, holder)
}
