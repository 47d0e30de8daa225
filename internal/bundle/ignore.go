package bundle

import (
	"path"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle/selection"
	"github.com/perigee-edge/perigee/internal/manifest"
)

// assetsIgnoreRules follow the user's rules if the manifest has [assets]. They keep server code and configuration
// out of the bundle.
const assetsIgnoreRules = `
/_worker.js
/_routes.json
/perigee.toml
/.wrangler
`

// WithManifestRules adds the rules that follow from the manifest to the selector of the static files in dir.
func WithManifestRules(s selection.Selector, m *perigee.Manifest, dir string) selection.Selector {
	s.Rules += migrationIgnoreRules(m)
	if !m.Assets.IsZero() {
		s.Rules += assetsIgnoreRules
	}

	// A site that applies its rule files needs them in the bundle, and never serves them.
	if !m.Assets.IsZero() || manifest.IsPlainSite(m) {
		for _, name := range []string{"_headers", "_redirects"} {
			s.Rules += "\n!/" + name
			s.Named = append(s.Named, path.Join(dir, name))
		}
	}
	return s
}
