package objectdb

import (
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestUpgradeDeletesNoHistory(t *testing.T) {
	stored := []*store.Namespace{{Name: "Cart", HistoryBytes: 500 << 30}}
	for _, tt := range []struct {
		release string
		size    perigee.Bytes
		want    int64 // the history that upkeep leaves
	}{
		{"", 0, 500 << 30},
		{"0.7", 0, 500 << 30},
		{"0.7", 2 * perigee.GiB, 2 << 30},
		{"0.8", 0, minClassHistoryBytes},
		{"0.10", 0, minClassHistoryBytes},
	} {
		m := record.Migrate(perigee.Manifest{Compatibility: tt.release, Objects: map[string]perigee.ObjectClass{"Cart": {HistorySize: tt.size}}})
		d := declarations{live: &m}
		if total, _ := d.totalHistory(stored[0]); min(total, stored[0].HistoryBytes) != tt.want {
			t.Errorf("%+v: the limit is %d", tt, total)
		}

		// A stored limit would replace that of each object, and a primary of release 0.10 would take it back.
		if ops := d.limitChanges(stored); (len(ops) > 0) != (tt.size != 0) {
			t.Errorf("%+v: upkeep proposes %+v", tt, ops)
		}
	}
}
