package storechange

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// KeepRenamed sets stored_as for the stores of next that a function has under another name and the same ID. On Workers, the ID
// selects the data of a KV namespace or a D1 database. R2 buckets and queues have names that do not depend on their bindings.
// fn is the function that next replaces, or whose data a preview copies.
func KeepRenamed(fn *perigee.Function, next *perigee.Manifest) error {
	live := &fn.Live.Manifest
	for _, s := range manifest.OwnStores(next) {
		earlier, found := findEarlier(fn, s, next.Environment)
		if !found || earlier.Stored == s.Stored || s.Stored != s.Name {
			continue
		}

		// Of several bindings with one ID, which may be a placeholder, only the first records it.
		if same, exists := s.Kind.StoredAs(live, s.Stored); exists && same.ID == "" {
			continue
		}

		other, taken := s.Kind.Named(next, earlier.Stored)
		if !taken {
			other, taken = s.Kind.StoredAs(next, earlier.Stored)
		}
		if taken {
			return fmt.Errorf("the %s %s is stored as %s, so it would be empty and %s would get its data: give the latter another name, or rename its table in perigee.toml to [%s]",
				s.Kind.Noun, s.Name, earlier.Stored, other.Name, s.Key())
		}
		setStoredName(next, s, earlier.Stored)
	}
	return nil
}

// findEarlier includes the kept revisions, because the data of a store outlives its removal. A preview lacks the IDs of the
// function that it has copied, so names count there too.
func findEarlier(fn *perigee.Function, s manifest.Store, e perigee.Environment) (manifest.Store, bool) {
	live := &fn.Live.Manifest
	if earlier, found := s.Kind.WithID(live, s.ID); found {
		return earlier, true
	}
	for _, rev := range fn.Kept {
		earlier, found := s.Kind.WithID(&rev.Manifest, s.ID)
		if _, inUse := s.Kind.StoredAs(live, earlier.Stored); found && !inUse {
			return earlier, true
		}
	}

	earlier, found := s.Kind.Named(live, s.Name)
	return earlier, found && earlier.IsOwn() && e.IsPreview()
}

func setStoredName(m *perigee.Manifest, s manifest.Store, stored string) {
	switch s.Kind {
	case manifest.Bucket:
		b := m.State[s.Name]
		b.StoredAs = stored
		m.State[s.Name] = b
	case manifest.SQL:
		d := m.SQL[s.Name]
		d.StoredAs = stored
		m.SQL[s.Name] = d
	}
}
