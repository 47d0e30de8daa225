package adminapi

import (
	"context"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/sys/clustertime"
	"github.com/perigee-edge/perigee/node/admin"
)

// reportErasure follows the erasure of a tenant with a jurisdiction. It waits up to 15 seconds for the nodes, and says who may still
// have the data. That includes backups from before the database was created, because a restore or an import creates it anew.
func (api *SQL) reportErasure(ctx context.Context, function string, j objectid.Jurisdiction) admin.Erasure {
	v := api.View()
	report := admin.Erasure{
		Pending: append([]string{}, api.Groups.AwaitErasure(ctx, function, j)...),
		Backups: continuousBackups(v, j, api.Gossip.Backups(), time.Now()),
		Files:   []time.Time{},
	}

	mayHaveTenant := func(c *admin.Change) bool {
		writer := v.Observed.Nodes[perigee.NodeID(c.Target)]
		return c.Action == admin.ActionBackupCreate && (writer == nil || mayBeIn(v, j, writer.Region))
	}
	for _, c := range slices.Backward(api.Changes.Journal.Query(admin.HistoryQuery{}, mayHaveTenant).Changes) {
		report.Files = append(report.Files, c.Time)
	}
	return report
}

// continuousBackups ignores the function's placement, which may have allowed a destination earlier.
func continuousBackups(v *perigee.View, j objectid.Jurisdiction, all []gossip.Backup, now time.Time) []admin.ErasureBackup {
	list := []admin.ErasureBackup{}
	for _, b := range all {
		switch {
		case !mayBeIn(v, j, b.Region):
		case b.Off || b.Former:
			list = append(list, admin.ErasureBackup{Service: b.Service})
		default:
			// The next full copy is due within one period, and the earlier ones expire one period after it.
			list = append(list, admin.ErasureBackup{Service: b.Service, Until: clustertime.Later(now.Add(2*b.Retention), b.PruneFrom)})
		}
	}
	return list
}

// mayBeIn accepts "" for a region that is not known.
func mayBeIn(v *perigee.View, j objectid.Jurisdiction, region perigee.Region) bool {
	return j == objectid.Anywhere || region == "" || slices.Contains(v.Desired.Regions.Groups(region), j.Group())
}
