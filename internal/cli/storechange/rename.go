package storechange

import (
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/storekind"
)

// KeepRenamed sets stored_as for the stores of next that live has under another name and the same ID. On Workers, the ID selects
// the data of a KV namespace or a D1 database. R2 buckets and queues have names that do not depend on their bindings.
func KeepRenamed(live, next *perigee.Manifest) error {
	for _, s := range storekind.Own(next) {
		earlier, found := s.Kind.WithID(live, s.ID)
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
			return fmt.Errorf("the %s with the ID %s is stored as %s, so %s would be empty and %s would get its data: give the latter another name, or rename its table in perigee.toml to [%s]",
				s.Kind.Noun, s.ID, earlier.Stored, s.Name, other.Name, s.Key())
		}
		setStoredName(next, s, earlier.Stored)
	}
	return nil
}

func setStoredName(m *perigee.Manifest, s storekind.Store, stored string) {
	switch s.Kind {
	case storekind.Bucket:
		b := m.State[s.Name]
		b.StoredAs = stored
		m.State[s.Name] = b
	case storekind.SQL:
		d := m.SQL[s.Name]
		d.StoredAs = stored
		m.SQL[s.Name] = d
	}
}
