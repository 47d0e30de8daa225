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

// ErasedTenant is what the catalog knew about a tenant. The zero value stands for any erased tenant of the function.
type ErasedTenant struct {
	Jurisdiction objectid.Jurisdiction
	Created      time.Time
}

// ReportErasure follows the erasure of a tenant. It waits up to 15 seconds for the nodes, and says who still has the data.
func (api *SQL) ReportErasure(ctx context.Context, function string, t ErasedTenant) admin.Erasure {
	v := api.View()
	report := admin.Erasure{
		Pending: append([]string{}, api.Groups.AwaitErasure(ctx, function, t.Jurisdiction)...),
		Backups: t.continuousBackups(v, api.Gossip.Backups(), time.Now()),
		Files:   []time.Time{},
	}

	mayHaveTenant := func(c *admin.Change) bool {
		writer := v.Observed.Nodes[perigee.NodeID(c.Target)]
		return c.Action == admin.ActionBackupCreate && (writer == nil || t.mayBeIn(v, writer.Region))
	}
	for _, c := range slices.Backward(api.Changes.Journal.Query(admin.HistoryQuery{Since: t.Created}, mayHaveTenant).Changes) {
		report.Files = append(report.Files, c.Time)
	}
	return report
}

// continuousBackups ignores the function's placement, which may have allowed a destination earlier.
func (t ErasedTenant) continuousBackups(v *perigee.View, all []gossip.Backup, now time.Time) []admin.ErasureBackup {
	list := []admin.ErasureBackup{}
	for _, b := range all {
		switch {
		case !t.mayBeIn(v, b.Region), b.Off && b.Since.Before(t.Created):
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
func (t ErasedTenant) mayBeIn(v *perigee.View, region perigee.Region) bool {
	return t.Jurisdiction == objectid.Anywhere || region == "" || slices.Contains(v.Desired.Regions.Groups(region), t.Jurisdiction.Group())
}
