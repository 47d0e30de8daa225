package group

import (
	"fmt"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/store"
)

// CheckKeepsCells returns an error if a function's cells could not follow a new revision or placement. That includes the cells
// that a removed function has left.
func CheckKeepsCells(v *perigee.View, next *perigee.Function) error {
	registry, live := registryOf(v, next.Name), v.Desired.Functions[next.Name]
	if endsWithPreview(v, next.Name, registry) {
		return nil
	}
	for _, c := range registry.Ready() {
		key := Key{next.Name, c.Number}
		directory, _ := registry.Directory(c.Jurisdiction())
		switch j := key.Jurisdiction(); {
		case next.Live.Manifest.Replication == perigee.ReplicationAsync && (live == nil || live.Live.Manifest.Replication != perigee.ReplicationAsync):
			return fmt.Errorf("the Durable Objects or tenants of %s are in several cells, and a failover that loses writes could give one of them two owners: remove replication = %q, "+
				"or first deploy object_placement = \"primary\" and wait until `perigee objects cells %[1]s` lists only cell 0; a cell stays while it has objects or tenants with a jurisdiction, or stored objects have unique IDs from it", next.Name, perigee.ReplicationAsync)
		case c.Jurisdiction() == 0:
		case directory == 0 && !manifest.ResidesIn(next.Policy(), j.Group(), v.Desired.Regions):
			return fmt.Errorf("the primary of %s records where its Durable Objects or tenants with the jurisdiction %q are: keep placement.residency within %s, or deploy under another name", next.Name, j, j.Group())
		case !key.hasNodeUnder(v, next.Policy()) && (live == nil || key.hasNodeUnder(v, live.Policy())):
			return fmt.Errorf("%s has a cell for Durable Objects or tenants with the jurisdiction %q, but the placement allows no node in %s: allow one, or deploy under another name", next.Name, j, j.Group())
		}
	}
	return nil
}

// UnconfinedJurisdictions returns the jurisdictions that a policy lets cell 0 leave.
func UnconfinedJurisdictions(v *perigee.View, policy *perigee.Policy) []objectid.Jurisdiction {
	return slices.DeleteFunc([]objectid.Jurisdiction{objectid.EU, objectid.FedRAMP}, func(j objectid.Jurisdiction) bool {
		return manifest.ResidesIn(policy, j.Group(), v.Desired.Regions)
	})
}

// checkConfined returns an error if an earlier copy of cell 0 has objects that the present placement would let leave their
// jurisdiction.
func (key Key) checkConfined(v *perigee.View, db *store.DB) error {
	fn := v.Desired.Functions[key.Function]
	if fn == nil || key.Cell != 0 { // the deploy of a removed function makes this check
		return nil
	}
	return db.View(func(tx *store.Tx) error {
		for _, j := range UnconfinedJurisdictions(v, fn.Policy()) {
			if tx.HasObjectIn(j) {
				return fmt.Errorf("this copy has Durable Objects or tenants with the jurisdiction %q that only a residency kept there: run `perigee placement set %s --residency %s` first", j, key, j.Group())
			}
		}
		return nil
	})
}

// hasNodeUnder reports whether a policy allows a member of the cluster within the cell's jurisdiction.
func (key Key) hasNodeUnder(v *perigee.View, policy *perigee.Policy) bool {
	for id, p := range v.Observed.Nodes {
		_, allowed := placement.AllowedForAllCallers(policy, p.NodeClaims, v.Desired.Regions)
		if allowed && !v.Desired.Revoked[id] && key.jurisdictionRule(v, p.NodeClaims) == "" {
			return true
		}
	}
	return false
}
