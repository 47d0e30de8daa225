package manifest

import (
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
)

// ReadsLocally reports whether a database or a blob store has local reads. declared is its own reads key.
func ReadsLocally(m *perigee.Manifest, declared string) bool {
	if declared != "" {
		return declared == "local"
	}
	return m.Reads == "local"
}

// HasLocalReads reports whether a function or any of its stores asks for local reads.
func HasLocalReads(m *perigee.Manifest) bool {
	return m.Reads == "local" || AnyStore(m, func(s Store) bool { return s.Reads == "local" })
}

// ReadsUnderLease reports whether a function's primary may read without a round trip to another replica.
func ReadsUnderLease(m *perigee.Manifest) bool {
	// The bytes on a socket name no request, so they would have to wait for the reads of all.
	if m.RunsOnV8() && AllowsTCP(m) {
		return false
	}

	// A node cannot connect a container's writes to its reads.
	if m.Reads == "strict" || m.Container != nil {
		return false
	}
	return HasStorage(m) || m.HasObjects()
}

// AllowsTCP reports whether a function has an outbound rule for TCP sockets.
func AllowsTCP(m *perigee.Manifest) bool {
	return slices.ContainsFunc(m.Outbound, func(rule string) bool { return strings.HasPrefix(strings.ToLower(rule), "tcp://") })
}

// HasStorage reports whether a function has a bucket, a database or a blob store.
func HasStorage(m *perigee.Manifest) bool { return len(m.State)+len(m.SQL)+len(m.Blobs) > 0 }
