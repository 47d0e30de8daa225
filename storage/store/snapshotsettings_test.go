package store

import (
	"bytes"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee"
)

func FuzzSnapshotSettings(f *testing.F) {
	db, err := Create(filepath.Join(f.TempDir(), "db"))
	if err != nil {
		f.Fatal(err)
	}
	defer db.Close()
	var snapshot bytes.Buffer
	err = db.Update(NoSync, func(tx *Tx) error {
		tx.SetMeta("another record", 1)
		tx.SetSettings(Settings{Uses: Cells, Cells: new(perigee.CellRegistry).With(perigee.Cell{Number: 3})})
		return tx.WriteSnapshot(&snapshot)
	})
	if err != nil {
		f.Fatal(err)
	}
	whole := snapshot.Bytes()
	for _, size := range []int{0, 1, 10, len(whole) / 2, len(whole)} {
		f.Add(whole[:size])
	}
	f.Fuzz(func(t *testing.T, start []byte) {
		s, err := SnapshotSettings(start)
		_, found := s.Cells.Find(3)
		if !found && (bytes.Equal(start, whole) || (err == nil && bytes.HasPrefix(whole, start))) {
			t.Errorf("%d bytes of the snapshot give no cells: %v", len(start), err)
		}
	})
}
