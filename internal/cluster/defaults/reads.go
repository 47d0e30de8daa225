package defaults

import "github.com/perigee-edge/perigee"

// ReadsLocally reports whether a database or a blob store has local reads. declared is its own reads key, which applies
// with every compatibility value.
func ReadsLocally(m *perigee.Manifest, declared string) bool {
	return declared == "local" || declared == "" && m.Reads == "local" && WideLocalReads.AppliesTo(m)
}

// ReadsUnderLease reports whether a function's primary may read without a round trip to another replica.
func ReadsUnderLease(m *perigee.Manifest) bool { return mayLease(m) && LeasedReads.AppliesTo(m) }

// mayLease excludes containers, whose writes a node cannot connect to their reads.
func mayLease(m *perigee.Manifest) bool {
	return m.Reads != "strict" && m.Container == nil && (hasStorage(m) || m.HasObjects())
}
