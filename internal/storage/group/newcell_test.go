package group_test

import (
	"sync"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/storage/group"
	"github.com/perigee-edge/perigee/internal/storage/objectid"
)

func TestCellsFormAroundTheirAnchorsWithinTheRules(t *testing.T) {
	t.Parallel()
	ids := []perigee.NodeID{"lon-1", "fra-1", "ams-1", "syd-1", "syd-2", "syd-3"}
	w := newWorld(t, ids...)
	keys := make([]group.Key, len(ids))
	var all sync.WaitGroup
	for i, id := range ids {
		all.Go(func() { keys[i], _ = w.node(id).EnsureCell(t.Context(), chat, "syd-2", objectid.Anywhere) })
	}
	all.Wait()
	sydney, eu := w.ensure("syd-2", objectid.Anywhere), w.ensure("ams-1", objectid.EU)
	for _, key := range keys {
		if key != sydney && key != (group.Key{}) {
			t.Errorf("concurrent requests got %v", keys)
		}
	}
	directory, _ := group.Directory(w.View(), chat, objectid.EU)
	if cells := group.Cells(w.View(), chat); len(cells) != 3 || sydney.String() != "chat@1" || eu.String() != "chat@1001" || directory != eu.Cell {
		t.Fatalf("cells %v, directory %d", cells, directory)
	}
	w.awaitMembers(sydney, "syd-2", "syd-1", "syd-3")
	w.awaitMembers(eu, "ams-1", "fra-1")
	for i, id := range ids {
		for _, key := range []group.Key{cell0, sydney, eu} {
			w.count(id, key, i+1)
		}
	}
	w.refuses(eu.Allows(w.View(), w.View().Observed.Nodes["lon-1"].NodeClaims), `jurisdiction "eu"`)
	w.refuses(group.CheckNewCell(w.View(), chat, "lon-1", objectid.EU), `jurisdiction "eu"`)
	w.refuses(w.node("lon-1").Move(t.Context(), sydney, "syd-1"), "stays at its anchor")
	if r := w.node("syd-1").Report(chat); len(r.Functions) != 0 || !r.Replica("chat@1").HasCopy() || !w.node("syd-1").MayBecomePrimary(w.View(), chat) {
		t.Errorf("report of a member: %+v", r)
	}

	w.deploy(func(m *perigee.Manifest) { m.Placement.Survive = perigee.SurviveRegion })
	w.awaitMembers(sydney, "syd-2", "fra-1", "ams-1")
	w.count("lon-1", sydney, len(ids)+1)
}
