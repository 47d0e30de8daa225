package state

import (
	"fmt"
	"net/http"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
)

// Home returns where the state of a function is written, as the cluster's records say. With an error it can't be used
// there: nobody has it yet, or whoever has it may not any more. Home is nil if nobody has it.
func Home(v *perigee.View, function string) (*perigee.Home, error) {
	claims := v.Desired.Homes[function]
	if len(claims) == 0 && AwaitsRestore(v, function) {
		return nil, fmt.Errorf("the state of %s has not been restored from a backup yet: `perigee status` shows the next step", function)
	}
	if len(claims) == 0 {
		return nil, fmt.Errorf("the state of %s has no home yet: buckets become available once a revision that declares them is deployed", function)
	}
	h := claims[0] // the last one wins, whoever it is: others have what is older
	if lost(v, h) {
		return h, fmt.Errorf("the state of %s was on %s, which was removed from the cluster, and there is no standby: load a backup with `perigee restore --resume FILE`, or start empty with `perigee state reset %s`", function, h.Node, function)
	}
	if v.Desired.Revoked[h.Node] {
		return h, fmt.Errorf("the state of %s was on %s, which was removed from the cluster: fail over to the standby with `perigee state promote %s`", function, h.Node, function)
	}
	if p := v.Observed.Nodes[h.Node]; p != nil {
		if rule, ok := mayHave(v, function, p.NodeClaims); !ok {
			return h, fmt.Errorf("the state of %s is on %s, which its placement no longer allows (%s): it will move as soon as an allowed node is up", function, h.Node, rule)
		}
	}
	return h, nil
}

// Allows returns why the values of a function may not pass through a node; nil = they may. The rules of a function that
// was removed are not known any more, so that only its home and its standby may.
func Allows(v *perigee.View, function string, node perigee.NodeClaims) error {
	through := "a node that may"
	h, _ := Home(v, function)
	if h != nil {
		through = string(h.Node)
	}
	if rule, ok := mayHave(v, function, node); !ok {
		return &problem{http.StatusForbidden, fmt.Sprintf("%s may not have state of %s (%s): ask through %s", node.ID, function, rule, through)}
	}
	if h != nil && v.Desired.Functions[function] == nil && node.ID != h.Node && node.ID != h.Standby { // or its deploy is on the way
		return &problem{http.StatusMisdirectedRequest, fmt.Sprintf("there is no function %s: ask through %s for what it kept", function, through)}
	}
	return nil
}

// mayHave reports whether the hard rules of a function let a node have its state, and if not, which one.
func mayHave(v *perigee.View, function string, node perigee.NodeClaims) (rule string, ok bool) {
	fn := v.Desired.Functions[function]
	if fn == nil {
		return "", true // it was removed; who had its state keeps it for a while
	}
	return placement.Allowed(fn.Policy(), node, v.Desired.Regions)
}
