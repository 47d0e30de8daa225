package manifest

import (
	"cmp"
	"time"

	"github.com/perigee-edge/perigee"
)

// These rules derive a function's behaviour from its manifest, where that follows from several keys or from their absence.
// Gateways, workers and commands must agree on the answers. It does no I/O.

// NearbyVoter is the longest round trip to a voter with which a cell still gets new objects. A first call waits for about three
// commits there, which then cost no more than one way across the Atlantic and back.
const NearbyVoter = 30 * time.Millisecond

// IsPatient reports whether a function's timeout counts only computing and stalled clients, and not the time that the
// function waits while it has a client.
func IsPatient(m *perigee.Manifest) bool {
	return m.Limits.RaisedTimeout || (m.Limits.Timeout == perigee.DefaultTimeout && !m.Limits.ExplicitTimeout)
}

// IsPlainSite reports whether a function serves static files without the rules of [assets].
func IsPlainSite(m *perigee.Manifest) bool {
	return m.Files != "" && m.Assets.IsZero() && (m.Next == "" || m.Next == "files")
}

// ContainerDisk returns the limit for the files that an instance writes to the disk, or 0 if they are in memory.
func ContainerDisk(m *perigee.Manifest) perigee.Bytes {
	if m.Container.Files == perigee.FilesInMemory {
		return 0
	}
	return cmp.Or(m.Container.Disk, perigee.DefaultContainerDisk)
}
