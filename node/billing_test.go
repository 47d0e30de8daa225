package node

import (
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/node/billing/usage"
	"github.com/perigee-edge/perigee/storage/kv"
)

func TestStorageUsageCountsPrimaryButNotOtherReplicas(t *testing.T) {
	t.Parallel()
	n := newSingle(t)
	kept := []perigee.KeptStore{
		{Function: "f", Role: kv.KeptPrimary, Bytes: 3 << 20}, {Function: "f", Role: kv.KeptPrimary, Bytes: 1 << 20},
		{Function: "f", Role: kv.KeptCopy, Bytes: 1 << 30}, {Function: "f", Role: kv.KeptRead, Bytes: 1 << 30},
	}
	n.recordStorageUsage(kept, time.Minute, time.Now())
	var sums usage.Sums
	now := time.Now()
	if _, err := n.hourlyUsage.Kept.Own(&sums, now, now.Add(-2*time.Hour), now.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if rows := sums.Rows(); len(rows) != 1 || rows[0].Stored != 4096*60 {
		t.Errorf("%+v, want a row with 4 MiB for a minute", rows)
	}
}
