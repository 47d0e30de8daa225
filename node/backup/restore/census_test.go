package restore

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee/internal/manifest/objectid"
	"github.com/perigee-edge/perigee/storage/store"
)

func TestCensusNamesObjectThatIsInNoCell(t *testing.T) {
	db, err := store.Create(filepath.Join(t.TempDir(), "db"))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	lost, kept := objectid.FromName("Room", "lost", objectid.Anywhere), objectid.FromName("Room", "kept", objectid.Anywhere)
	away := &store.OwnerOp{Generation: 1}
	for _, id := range []objectid.ID{lost, kept} {
		away.Objects = append(away.Objects, store.Owner{Object: store.ObjectDatabase("Room", id), State: store.Away, Location: 3, LocationEpoch: 1})
	}
	objects := census{kept: {found: true}}
	err = db.Update(store.NoSync, func(tx *store.Tx) error {
		for _, op := range []store.Op{{Kind: store.OpFreeze, Owners: &store.OwnerOp{Generation: 1}}, {Kind: store.OpCorrect, Owners: away}} {
			tx.Apply(1, &store.Command{ID: store.NewRequestID(time.Now()), Time: time.Now().UnixMilli(), Ops: []store.Op{op}})
		}
		return objects.add(tx)
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := objects.check("chat", func(cell uint16) bool { return cell != 3 }); err != nil {
		t.Errorf("an object of an unread cell counts as lost: %v", err)
	}
	err = objects.check("chat", func(uint16) bool { return true })
	if err == nil || !strings.Contains(err.Error(), "so 1 of") || !strings.Contains(err.Error(), lost.String()) {
		t.Errorf("error = %v", err)
	}
}
