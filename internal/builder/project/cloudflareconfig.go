package project

import (
	"fmt"
	"path/filepath"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/builder/wrangler"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/defaults"
)

// cloudflareConfigName belongs to Cloudflare's tool cf. The file is a program, and loading a project runs none.
const cloudflareConfigName = "cloudflare.config.ts"

// checkCloudflareConfig refuses a Worker that would go live without its configuration. file is the entry point on the
// command line, or "".
func (p *Project) checkCloudflareConfig(file string) error {
	dir := p.realDir
	if source.IsJavaScript(file) {
		dir = enclosingPackageDir(dir)
	}

	isReplaced := p.Manifest.Source != "" || p.Manifest.Files != "" || wrangler.Find(dir) != ""
	if isReplaced || !exists(dir, cloudflareConfigName) {
		return nil
	}

	refusal := fmt.Errorf("%s is not supported, so the Worker would lack its variables, bindings and triggers: "+
		"write them in wrangler.jsonc, or in a %s that sets source (see docs/reference/platforms.md)",
		filepath.Join(dir, cloudflareConfigName), bundle.ManifestName)
	if defaults.CloudflareConfigRefused.AppliesTo(p.Manifest) {
		return refusal
	}
	p.warn("%v", refusal)
	return nil
}

// enclosingPackageDir returns the nearest directory with a package.json or a manifest, or else dir itself.
func enclosingPackageDir(dir string) string {
	for at := range source.Ancestors(dir) {
		if exists(at, "package.json") || exists(at, bundle.ManifestName) {
			return at
		}
	}
	return dir
}
