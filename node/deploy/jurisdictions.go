package deploy

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// checkJurisdictions returns an error if making next live would let a store leave its jurisdiction. The build has compared
// the jurisdictions with the manifest's residency, but an override or a later change of a store's owner can differ from that.
func checkJurisdictions(d *perigee.Desired, next *perigee.Function) error {
	for _, j := range next.Live.Manifest.Jurisdictions {
		for _, replica := range []*perigee.Function{next, d.Functions[j.Owner]} {
			if replica != nil && !manifest.ResidesIn(replica.Policy(), j.Group, d.Regions) {
				return errLeavesJurisdiction(j, next.Name, replica)
			}
		}
	}

	for _, user := range d.Functions {
		m := &user.Live.Manifest
		for _, j := range m.Jurisdictions {
			usesStore := j.Owner == next.Name && slices.Contains(manifest.StateOwners(m), next.Name)
			if usesStore && !manifest.ResidesIn(next.Policy(), j.Group, d.Regions) {
				return errLeavesJurisdiction(j, user.Name, next)
			}
		}
	}
	return nil
}

// errLeavesJurisdiction says that the placement of replica does not keep a binding of the function user in its jurisdiction.
func errLeavesJurisdiction(j perigee.StoreJurisdiction, user string, replica *perigee.Function) error {
	rule := "placement.residency of " + replica.Name
	if replica.Placement != nil {
		rule = fmt.Sprintf("the residency from `perigee placement set %s`", replica.Name)
	}
	return fmt.Errorf("the binding %s of %s has a jurisdiction, so its data must stay in %s: keep %s within %[3]s, or first deploy %[2]s without the jurisdiction",
		j.Binding, user, j.Group, rule)
}
