package gossip

import (
	"bytes"
	"slices"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/record"
)

// manifestOfRelease has each kind of store that record.Migrate gives a key.
func manifestOfRelease(release string) perigee.Manifest {
	m := manifest("f")
	m.Compatibility, m.Reads = release, "local"
	m.SQL = map[string]perigee.Database{"main": {}}
	m.Blobs = map[string]perigee.BlobStore{"files": {}}
	m.Objects = map[string]perigee.ObjectClass{"Room": {}}
	return m
}

func isMigrated(m *perigee.Manifest) bool {
	readsAtPrimary := m.SQL["main"].Reads == "primary" && m.Blobs["files"].Reads == "primary"
	return readsAtPrimary && !m.PlacesObjects() && m.Objects["Room"].HistorySize == perigee.UnlimitedHistory
}

func hasMigratedKey(m *perigee.Manifest) bool {
	return m.SQL["main"].Reads != "" || m.Blobs["files"].Reads != "" || m.Objects["Room"].HistorySize != 0
}

func TestMigrationLeavesTheSignedRecordAlone(t *testing.T) {
	w := newWorld(t)
	raw, _ := w.deploy("operator", manifestOfRelease(""))
	signed := bytes.Clone(raw)

	for _, fromSnapshot := range []bool{false, true} {
		e, err := w.parser().parseRecord(raw, fromSnapshot)
		w.must(err)
		if m := &e.revision.Manifest; !isMigrated(m) || m.Compatibility != "" {
			t.Errorf("the revision has the manifest %+v", m)
		}
		if e.revision.ID != record.RevisionID(record.ID(signed)) || !bytes.Equal(e.raw, signed) {
			t.Error("the record has changed")
		}
		if hasMigratedKey(&e.body.(*record.Revision).Manifest) {
			t.Error("the migration has changed the stores of the signed manifest")
		}
	}
}

func TestRollbackInABackupGetsTheMigratedRevision(t *testing.T) {
	w := newWorld(t)
	early, first := w.deploy("operator", manifestOfRelease(""))
	current, second := w.deploy("operator", manifestOfRelease("0.10"), record.ID(first))
	records := [][]byte{early, first, current, second}
	fn := func() *perigee.Function {
		past, err := OpenPast(w.genesis, slices.Clone(records), checkTestManifest)
		w.must(err)
		return past.Desired().Functions["f"]
	}

	f := fn()
	if hasMigratedKey(&f.Live.Manifest) || !f.Live.Manifest.PlacesObjects() {
		t.Errorf("a current revision has got keys: %+v", f.Live.Manifest)
	}
	if !slices.ContainsFunc(f.Kept, func(r *perigee.Revision) bool { return isMigrated(&r.Manifest) }) {
		t.Error("the kept revision lacks its keys")
	}

	records = append(records, w.sign("operator", []perigee.Digest{record.ID(second)}, &record.Pointer{Function: "f", Revision: record.ID(early)}))
	if m := &fn().Live.Manifest; !isMigrated(m) {
		t.Errorf("after a rollback, the manifest is %+v", m)
	}
}

func TestMigrationEndsNoTrafficSplit(t *testing.T) {
	withKeys := record.Migrate(manifestOfRelease(""))
	withKeys.Compatibility = "0.10"
	for name, m := range map[string]perigee.Manifest{"the same keys as signed": manifestOfRelease("0.10"), "the migrated keys": withKeys} {
		w := newWorld(t)
		live, first := w.deploy("operator", manifestOfRelease(""))
		candidate, _ := w.deploy("operator", m)
		split := w.sign("operator", []perigee.Digest{record.ID(first)}, &record.Pointer{
			Function: "f",
			Revision: record.ID(live),
			Split:    &record.Split{Revision: record.ID(candidate), Settings: perigee.SplitSettings{Percent: 10}},
		})

		past, err := OpenPast(w.genesis, [][]byte{live, first, candidate, split}, checkTestManifest)
		w.must(err)
		if past.Desired().Functions["f"].Split == nil {
			t.Errorf("a candidate with %s gets no traffic", name)
		}
	}
}

func TestSplitComparesOnlyTheKeysThatAuthorsHaveWritten(t *testing.T) {
	for _, c := range []struct {
		live, want string
		change     func(candidate *perigee.Manifest)
	}{
		{"", "", func(*perigee.Manifest) {}},
		{"0.7", "", func(*perigee.Manifest) {}},
		{"", "objects", func(m *perigee.Manifest) { m.Objects["Room"] = perigee.ObjectClass{HistorySize: perigee.MiB} }},
		{"", "sql", func(m *perigee.Manifest) { m.SQL["main"] = perigee.Database{Reads: "local"} }},
		{"0.6", "sql", func(m *perigee.Manifest) { m.SQL["main"] = perigee.Database{Reads: "primary"} }},
		{"0.10", "blob", func(m *perigee.Manifest) { m.Blobs["files"] = perigee.BlobStore{Reads: "primary"} }},
	} {
		live, candidate := record.Migrate(manifestOfRelease(c.live)), manifestOfRelease("0.10")
		c.change(&candidate)
		if got, reversed := record.SplitConflict(&live, &candidate), record.SplitConflict(&candidate, &live); got != c.want || reversed != c.want {
			t.Errorf("beside a revision of %q, the conflicts are %q and %q, want %q", c.live, got, reversed, c.want)
		}
		if c.live == "" && !isMigrated(&live) {
			t.Error("the comparison has changed the live manifest")
		}
	}
}
