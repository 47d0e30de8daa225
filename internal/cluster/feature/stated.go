package feature

import (
	"fmt"

	"github.com/perigee-edge/perigee"
)

// A revision states the level that it needs in Manifest.FeatureLevel. A node below that level sees only the keys that it
// knows, so any of the function's restrictions may be missing. It keeps the function's routes and data, but does not act
// on its manifest.

// NeededBy returns the level that a node needs for a function, which may be nil. The live revision counts even if its
// rollout has failed, because it sets the password and the placement.
func NeededBy(fn *perigee.Function) uint32 {
	if fn == nil || fn.Live == nil {
		return 0
	}
	if fn.Split == nil || fn.Split.Candidate == nil {
		return fn.Live.Manifest.FeatureLevel
	}
	return max(fn.Live.Manifest.FeatureLevel, fn.Split.Candidate.Manifest.FeatureLevel)
}

// NeededAt returns the level that a gateway needs to serve all functions on a host.
func NeededAt(d *perigee.Desired, host string) (level uint32) {
	for fn := range d.At(host) {
		level = max(level, NeededBy(fn))
	}
	return level
}

// TooNew reports whether a function, which may be nil, needs a later release than this one.
func TooNew(fn *perigee.Function) bool { return NeededBy(fn) > Level }

// CheckReadable returns an error if a manifest needs a later release than this one.
func CheckReadable(m *perigee.Manifest) error {
	if m.FeatureLevel <= Level {
		return nil
	}
	return fmt.Errorf("this revision of %s needs a later release than %s: upgrade the node", m.Name, perigee.Version)
}

// IsBelow reports whether a peer, which may be nil, has advertised a lower level than the given one.
func IsBelow(peer *perigee.Peer, level uint32) bool {
	return peer != nil && peer.Manifests > 0 && peer.Manifests < level
}
