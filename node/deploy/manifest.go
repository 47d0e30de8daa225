package deploy

import (
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/feature"
	"github.com/perigee-edge/perigee/placement"
)

// CheckManifest validates a manifest, including its placement, against the given regions.
func CheckManifest(m *perigee.Manifest, regions *perigee.Regions) error {
	if err := bundle.CheckManifest(m, regions); err != nil {
		return err
	}
	return placement.Check(m.Name, &m.Placement, regions)
}

// checkManifestKeysSupported rejects a manifest with a key that an older running node would ignore.
func checkManifestKeysSupported(m *perigee.Manifest, v *perigee.View) error {
	key, old := "", []string(nil)
	for _, p := range v.Observed.ByID() {
		checked := *m
		if p.Version == "" { // every manifest has this key, so a joining node of unknown release would stop all deploys
			checked.Compatibility = ""
			if feature.StatedLevels.InLevel(m.FeatureLevel) { // the stated level includes that of the defaults
				checked.FeatureLevel = 0
			}
		}
		if k := bundle.UnsupportedManifestKey(&checked, p.Manifests); k != "" && (p.State == perigee.NodeAlive || p.State == perigee.NodeSuspect) {
			key, old = k, append(old, string(p.ID))
		}
	}
	if key == "" {
		return errors.Join(checkStoppedNodes(m, v), checkNewPassword(m, v))
	}
	return bundle.ErrUnknownKey(key, old...)
}

// checkStoppedNodes rejects a manifest whose data an older node would put at risk when it returns. For example, it would
// write to an empty store instead of a renamed one, and as the primary schedule the renamed one for deletion.
//
// A restart forgets the releases of stopped nodes. Those only stop a function from adding a key, so that the usual deploys
// go on during an outage.
func checkStoppedNodes(m *perigee.Manifest, v *perigee.View) error {
	for _, p := range v.Observed.ByID() {
		key := bundle.UnsupportedStorageKey(m, p.Manifests)
		if key == "" || v.Desired.Revoked[p.ID] {
			continue
		}
		fn := v.Desired.Functions[m.Name]
		if p.Manifests > 0 || (fn != nil && bundle.UnsupportedStorageKey(&fn.Live.Manifest, 0) != key) {
			return fmt.Errorf("%s is down, and could lose data if it returns with a release that does not know the manifest key %s: "+
				"start that node with this release, or remove it with `perigee node rm %[1]s`", p.ID, key)
		}
	}
	return nil
}

// checkNewPassword refuses to add a password while a stopped node may return with a release that ignores it. Such a node could
// serve the code that it has to anyone. A new function is safe, because its bundle is never sent to that release.
func checkNewPassword(m *perigee.Manifest, v *perigee.View) error {
	if m.PasswordSecret == "" {
		return nil
	}
	if fn := v.Desired.Functions[m.Name]; fn == nil || fn.Live.Manifest.PasswordSecret != "" {
		return nil
	}

	for _, p := range v.Observed.ByID() {
		if !feature.Supports(p, feature.Passwords) && !v.Desired.Revoked[p.ID] {
			return fmt.Errorf("%s is down, and would ignore password_secret if it returns with an earlier release: "+
				"start that node with this release, or remove it with `perigee node rm %[1]s`", p.ID)
		}
	}
	return nil
}
