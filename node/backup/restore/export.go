package restore

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/storage/backupfile"
	"github.com/perigee-edge/perigee/storage/group"
	"github.com/perigee-edge/perigee/storage/kv"
	"github.com/perigee-edge/perigee/storage/replica"
	"github.com/perigee-edge/perigee/storage/store"
)

// Export writes a backup file from the data directory of a stopped node, which needs no cluster. It returns the directories
// with state that a backup cannot hold: that of removed functions, and copies that are set aside or damaged.
func Export(dir join.Dir, to io.Writer) (omitted []string, err error) {
	m, _, err := dir.Load()
	if err != nil {
		return nil, err
	}
	unlock, err := dir.Lock()
	if err != nil {
		return nil, fmt.Errorf("%w, or use `perigee backup --allow-stale FILE`", err)
	}
	defer unlock()
	w, err := backupfile.NewWriter(to, &backupfile.Head{
		Genesis:   m.GenesisRecord,
		Node:      m.Identity.Claims().ID,
		Chain:     m.Identity.Chain(),
		CreatedAt: record.HLCAt(time.Now()),
	})
	if err != nil {
		return nil, err
	}
	desired, err := exportRecords(w, dir, m)
	if err != nil {
		return nil, err
	}
	if err := w.Contents(backupfile.Contents{Partial: true}); err != nil {
		return nil, err
	}
	if err := exportCode(w, dir, desired); err != nil {
		return nil, err
	}
	if omitted, err = exportState(w, dir, desired); err != nil {
		return nil, err
	}
	return omitted, w.Close(m.Identity.Key())
}

func exportRecords(w *backupfile.Writer, dir join.Dir, m *join.Membership) (*perigee.Desired, error) {
	check := bundle.CheckStoredManifest
	records, err := gossip.StoredRecords(m.GenesisRecord, vfs.OS{}, dir.Path("state"), m.Identity.Key(), check)
	if err != nil {
		return nil, err
	}
	for _, raw := range records {
		if err := w.Record(raw); err != nil {
			return nil, err
		}
	}
	past, err := gossip.OpenPast(m.GenesisRecord, records, check)
	if err != nil {
		return nil, err
	}
	return past.Desired(), nil
}

// exportCode skips the files that the node does not have. The reader of the backup names them.
func exportCode(w *backupfile.Writer, dir join.Dir, desired *perigee.Desired) error {
	bundles, err := bundle.OpenStore(vfs.OS{}, dir.Path("bundles"))
	if err != nil {
		return err
	}
	var revisions []*perigee.Revision
	for _, fn := range desired.ByName() {
		revisions = append(append(revisions, fn.Live), fn.Kept...)
	}
	for _, d := range join.FilesOf(revisions...) {
		r, size, err := bundles.Open(d)
		if err != nil {
			r, size, err = bundles.Layers.Open(d)
		}
		if err != nil {
			continue
		}
		if err := errors.Join(w.Bundle(d, size, r), r.Close()); err != nil {
			return err
		}
	}
	return nil
}

func exportState(w *backupfile.Writer, dir join.Dir, desired *perigee.Desired) (omitted []string, err error) {
	replicas, unused, err := replica.ListStopped(dir.Path("buckets"))
	if err != nil {
		return nil, err
	}
	var stale []backupfile.StaleState
	usesCells := false
	for _, name := range slices.Sorted(maps.Keys(replicas)) { // a function sorts before its cells
		key, begun := group.KeyNamed(name), false
		_, hasMain := replicas[key.Function] // a cell cannot be restored without it
		if desired.Functions[key.Function] == nil || !hasMain {
			unused = append(unused, replicas[name])
			continue
		}
		err := kv.DumpStopped(replica.StoppedCopy{Stored: replicas[name]}, func(part []byte) error {
			begun = true
			return w.State(name, part)
		})
		switch {
		case errors.Is(err, replica.ErrNoData):
		case errors.Is(err, store.ErrDamaged) && !begun:
			unused = append(unused, replicas[name])
		case err != nil:
			return nil, fmt.Errorf("state of %s: %w", name, err)
		default:
			stale = append(stale, backupfile.StaleState{Function: name})
			usesCells = usesCells || group.HasCells(&perigee.View{Desired: desired}, key.Function)
		}
	}
	for _, s := range unused {
		omitted = append(omitted, s.Dir)
	}
	if usesCells {
		err = w.RequireCells()
	}
	return omitted, cmp.Or(err, w.Stale(stale))
}
