package diagnosis

import (
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/admin"
)

func TestHintNamesProductionDataWithoutBackup(t *testing.T) {
	databases := map[string]perigee.Database{"main": {}}
	v := viewOfManifests(
		perigee.Manifest{Name: "blog", SQL: databases},
		perigee.Manifest{Name: "shop", SQL: databases, Placement: perigee.Policy{Residency: []string{"eu"}}},
		perigee.Manifest{Name: "shop-staging", SQL: databases, Environment: perigee.Environment{Name: "staging"}},
		perigee.Manifest{Name: "admin", SQL: map[string]perigee.Database{"main": {Function: "shop"}}},
		perigee.Manifest{Name: "report", On: []perigee.Trigger{{Cron: "@daily"}}},
	)

	for name, c := range map[string]struct {
		continuous admin.BackupStatus
		writers    []perigee.NodeClaims
		want       []string
	}{
		"no backup":    {want: []string{"blog", "shop"}},
		"continuous":   {continuous: admin.BackupStatus{Destinations: []admin.BackupDestination{{}}}},
		"file":         {writers: []perigee.NodeClaims{{ID: "fra-1", Region: "fra"}}},
		"partial file": {writers: []perigee.NodeClaims{{ID: "wdc-1", Region: "wdc"}}, want: []string{"shop"}},
	} {
		var got []string
		for _, hint := range MissingBackupHints(v, c.continuous, c.writers) {
			got = append(got, hint.Functions...)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
