package bundle

import (
	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
)

// NeededLevel returns the lowest feature level that supports all of a manifest.
func NeededLevel(m *perigee.Manifest) uint32 {
	level := m.FeatureLevel
	if m.Compatibility != "" && defaults.Check(m.Compatibility) != nil { // inherited from a revision of a later release
		level = max(level, feature.Level+1)
	}
	for level < feature.Level && UnsupportedManifestKey(m, level) != "" {
		level++
	}
	return level
}

// WithStatedLevel returns m as a revision stores it, with the level that it needs. A level below feature.StatedLevels is
// left out. No node would act on it, and earlier commands would take the manifest for a changed one.
func WithStatedLevel(m perigee.Manifest) perigee.Manifest {
	if level := NeededLevel(&m); feature.StatedLevels.InLevel(level) {
		m.FeatureLevel = level
	}
	return m
}
