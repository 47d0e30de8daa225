package bundle

import (
	"fmt"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/internal/manifest"
	"github.com/perigee-edge/perigee/internal/manifest/origin"
)

// manifestKeyLevels lists the manifest keys that the previous release does not know. Its nodes would ignore them and
// behave differently from their peers.
var manifestKeyLevels = []struct {
	level   uint32 // see package feature
	key     string
	used    func(*perigee.Manifest) bool
	instead string // how to do without the key; may be empty
}{
	{14, `isolation = "server"`, manifest.IsServer, `set isolation = "single" in perigee.toml for one long-lived instance, or isolation = "request" for fresh memory in each request`},
	{14, `"tcp://*:PORT" under outbound`, allowsAnyTCPHost, ""},
	{14, `many = true under [sql]`, hasTenantKeys, ""},
}

func hasTenantKeys(m *perigee.Manifest) bool {
	for _, d := range m.SQL {
		if d.Many || d.MaxDatabases != 0 || d.RouteBy != "" {
			return true
		}
	}
	return false
}

func allowsAnyTCPHost(m *perigee.Manifest) bool {
	return slices.ContainsFunc(m.Outbound, func(rule string) bool { return strings.HasPrefix(rule, origin.AnyTCPHost) })
}

// NeededLevel returns the lowest feature level that supports all of a manifest.
func NeededLevel(m *perigee.Manifest) uint32 {
	level := max(m.FeatureLevel, uint32(feature.Base))
	for _, k := range manifestKeyLevels {
		if k.used(m) {
			level = max(level, k.level)
		}
	}
	return level
}

// WithStatedLevel returns m as a revision stores it, with the level that it needs.
func WithStatedLevel(m perigee.Manifest) perigee.Manifest {
	m.FeatureLevel = NeededLevel(&m)
	return m
}

// UnsupportedManifestKey returns a key in m that a node at the given level does not support, or "" if there is none.
func UnsupportedManifestKey(m *perigee.Manifest, level uint32) string {
	for _, k := range manifestKeyLevels {
		if k.level > level && k.used(m) {
			return k.key
		}
	}
	if m.FeatureLevel > level { // its code needs that level, or a later release has deployed it
		return fmt.Sprintf("feature_level = %d", m.FeatureLevel)
	}
	return ""
}

// ErrUnknownKey returns the error for a manifest key that the listed nodes do not support.
func ErrUnknownKey(key string, nodes ...string) error {
	remedy := "upgrade there first"
	for _, k := range manifestKeyLevels {
		if k.key == key && k.instead != "" {
			remedy += ", or " + k.instead
		}
	}
	return fmt.Errorf("the function uses %s, which the earlier release on %s does not support: %s", key, strings.Join(nodes, ", "), remedy)
}
