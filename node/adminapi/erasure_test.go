package adminapi

import (
	"slices"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestErasureNamesBackupsThatMayHaveTenant(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2027, 1, 10, 0, 0, 0, 0, time.UTC)
	v := &perigee.View{Desired: &perigee.Desired{Regions: perigee.BuiltinRegions()}}
	got := admin.Erasure{Backups: continuousBackups(v, objectid.EU, []gossip.Backup{
		{Service: "vault", Region: "fra", Retention: 7 * day},
		{Service: "abroad", Region: "wdc", Retention: 7 * day},
		{Service: "shortened", Region: "fra", Retention: time.Hour, PruneFrom: now.Add(day)},
		{Service: "disabled", Region: "fra", Off: true, Since: now.Add(-day)},
		{Service: "long-disabled", Region: "fra", Off: true, Since: now.Add(-9 * day)},
	}, now)}.DescribeBackups()

	want := []string{
		"the backup at vault keeps it until about 2027-01-24T00:00:00Z",
		"the backup at shortened keeps it until about 2027-01-11T00:00:00Z",
		"the backup at disabled is off, and may keep it until you delete that backup",
		"the backup at long-disabled is off, and may keep it until you delete that backup", // the tenant may have been restored from it
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
