package defaults

import "github.com/perigee-edge/perigee"

// ReadsLocally reports whether a database or a blob store has local reads. declared is its own reads key, which applies
// with every compatibility value.
func ReadsLocally(m *perigee.Manifest, declared string) bool {
	return declared == "local" || declared == "" && m.Reads == "local" && WideLocalReads.AppliesTo(m)
}
