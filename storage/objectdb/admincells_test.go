package objectdb_test

import (
	"archive/tar"
	"bytes"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/objectdb"
)

func cartWithID(id objectid.ID) objectdb.Ref {
	return objectdb.Ref{Function: "shop", Namespace: "Cart", ID: id}
}

// archiveOf returns an archive of objects that have only an alarm.
func (c *cluster) archiveOf(alarm time.Time, ids ...objectid.ID) io.Reader {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, id := range ids {
		c.must(w.WriteHeader(&tar.Header{Name: id.String() + ".sqlite", PAXRecords: map[string]string{"PERIGEE.alarm": strconv.FormatInt(alarm.UnixMilli(), 10)}}))
	}
	c.must(w.Close())
	return &archive
}

// importCarts repeats an import, because a change of the leader interrupts it.
func (c *cluster) importCarts(through *node, alarm time.Time, ids ...objectid.ID) {
	c.t.Helper()
	var count int
	poll.NoError(c.t, time.Minute, "the objects are imported", func() (err error) {
		count, err = through.ImportNamespace(c.t.Context(), "shop", "Cart", c.archiveOf(alarm, ids...))
		return err
	})
	if count != len(ids) {
		c.t.Fatalf("imported %d of %d objects", count, len(ids))
	}
}

func TestCommandsReachObjectsInEveryCell(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t, foundEmpty, "fra", "ams", "par"), t.Context()
	c.AwaitMajority("shop")
	n, alarm := c.nodes["par"], time.Now().Add(time.Hour).Truncate(time.Second)
	moved, stayed := objectid.FromName("Cart", "moved", objectid.Anywhere), objectid.FromName("Cart", "stayed", objectid.Anywhere)
	foreign := objectid.New("Cart", objectid.Anywhere).InCell("Cart", 7) // as from another function
	c.importCarts(n, alarm, moved, foreign, stayed)
	poll.NoError(t, time.Minute, "the object moves", func() error {
		owner, err := n.FindOwner(ctx, cartWithID(moved))
		if err != nil {
			return err
		}
		leader := c.nodes[owner.LatestPrimary(c.View()).Node]
		return leader.Move(ctx, leader.state.Groups.CellReplica(c.View(), owner.Key), cartWithID(moved), 7, objectdb.Placement{Reason: "a test", Fixed: true}, nil)
	})

	alarm = alarm.Add(time.Hour)
	c.importCarts(n, alarm, moved, foreign, stayed)
	for id, cell := range map[objectid.ID]uint16{moved: 7, foreign: 7, stayed: 0} {
		owner, err := n.FindOwner(ctx, cartWithID(id))
		c.must(err)
		details, err := n.Inspect(ctx, cartWithID(id))
		if err != nil || owner.Cell != cell || !details.Alarm.Equal(alarm) || details.Placement.Fixed != (id == moved) {
			t.Errorf("an object of cell %d is in %s with %+v: %v", cell, owner.Key, details, err)
		}
	}
	if _, err := n.InspectIn(ctx, group.Main("shop"), cartWithID(moved)); !objectdb.IsElsewhere(err) {
		t.Errorf("the former owner answers with %v", err)
	}
	c.must(n.Delete(ctx, cartWithID(moved)))
	c.expectError(n.Delete(ctx, cartWithID(moved)), "stores nothing")

	c.deploy(perigee.ObjectClass{Deleted: true})
	c.must(n.DropNamespace(ctx, "shop", "Cart"))
	for _, cell := range group.Cells(c.View(), "shop") {
		if page, _ := n.ListIn(ctx, cell.Key, "Cart", "", 0); len(page.Objects) > 0 {
			t.Errorf("%s still has %v", cell.Key, page.Objects)
		}
	}
}

func TestObjectsPassOnlyThroughNodesOfTheirJurisdiction(t *testing.T) {
	t.Parallel()
	c, ctx := newCluster(t, foundEmpty, "wdc", "fra"), t.Context()
	outside, inside, alarm := c.nodes["wdc"], c.nodes["fra"], time.Now().Add(time.Hour)
	european := objectid.FromName("Cart", "anna", objectid.EU)
	// These two have no jurisdiction, and share the prefix with which a list continues after the European ID.
	before, after := objectid.ID{european[0], european[1], 31: 1}, objectid.ID{european[0], european[1], 0xff, 0xff, 0xff}
	c.importCarts(inside, alarm, before, european, after)
	owner, err := inside.FindOwner(ctx, cartWithID(european))
	if err != nil || owner.Jurisdiction() != objectid.EU {
		t.Fatalf("the object is in %s: %v", owner.Key, err)
	}

	const refusal = `jurisdiction "eu"`
	_, err = outside.ImportNamespace(ctx, "shop", "Cart", c.archiveOf(alarm, european))
	c.expectError(err, refusal)
	_, err = outside.Export(ctx, cartWithID(european))
	c.expectError(err, refusal)
	_, err = outside.ListIn(ctx, owner.Key, "Cart", "", 0)
	c.expectError(err, refusal)
	_, err = outside.InspectIn(ctx, owner.Key, cartWithID(european)) // only the cell's leader checks this one
	c.expectError(err, refusal)
	_, err = inside.ImportNamespace(ctx, "shop", "Other", c.archiveOf(alarm, european))
	c.expectError(err, "would lose its jurisdiction")
	if counts, err := outside.NamespacesIn(ctx, owner.Key); err != nil || len(counts) != 1 || counts[0].Objects != 1 {
		t.Errorf("counts = %v, %v", counts, err)
	}
	page, err := inside.List(ctx, "shop", "Cart", european.String(), 1)
	if err != nil || len(page.Objects) != 1 || page.Objects[0].ID != after.String() {
		t.Errorf("the list continues with %v, %v", page, err)
	}
}

func TestSplitArchiveReportsTheFailureOfOnePart(t *testing.T) {
	c := &cluster{t: t}
	archive := c.archiveOf(time.Now(), objectid.ID{0}, objectid.ID{0, 1}, objectid.ID{1})
	stored, err := objectdb.SplitArchive(archive, func(id objectid.ID) (byte, error) { return id[0], nil }, func(to byte, part io.Reader) (int, error) {
		if to == 1 {
			return 0, group.Errorf(http.StatusServiceUnavailable, "no majority")
		}
		text, err := io.ReadAll(part)
		return strings.Count(string(text), "PERIGEE.alarm"), err
	})
	c.expectError(err, "no majority")
	if stored != 2 {
		t.Errorf("stored %d objects, want 2", stored)
	}
}
