package store

import (
	"slices"
	"testing"
	"time"
)

func TestDetachedObjectKeepsItsDataButNotItsAlarmOrHistory(t *testing.T) {
	db, op, now := newDB(t), resetOp(1, 1), time.Now().Add(time.Hour)
	op.Key, op.Pages.Alarm = "anna", &Alarm{Time: now.UnixMilli(), Token: 1}
	expectEqual(t, "failure", applyObjectOps(t, db, op), Succeeded)
	update(t, db, func(tx *Tx) {
		expectEqual(t, "alarms before", len(slices.Collect(tx.Alarms(tx.Namespace("Cart")))), 1)
		tx.Detach(now)
		tx.Renew(now)
		tx.Apply(2, newCommand(now.Add(time.Second), Op{Kind: OpSweep}))
	})
	view(t, db, func(tx *Tx) {
		d, n, page := tx.Database(op.Bucket), tx.Namespace("Cart"), make([]byte, PageSize)
		tx.ReadPage(d, 0, page)
		expectEqual(t, "page", string(page), string(objectPage(1)))
		expectEqual(t, "name", tx.ObjectDetails(d).Name, "anna")
		expectEqual(t, "alarms", len(slices.Collect(tx.Alarms(n))), 0)
		expectEqual(t, "oldest version", d.Oldest, d.Version)
		expectEqual(t, "creation", n.Created.UnixMilli(), now.UnixMilli())
	})
}
