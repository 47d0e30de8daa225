package project

import (
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/cluster/defaults"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// The output of `nitro build`.
const (
	nitroServer    = ".output/server/index.mjs"
	nitroPublicDir = ".output/public"
	nitroBuildInfo = ".output/nitro.json"
)

// detectNitro selects the server that Nitro builds, even before it exists.
func (p *Project) detectNitro() error {
	pkg, err := p.readPackage()
	if err != nil {
		return err
	}

	build, _ := pkg.Scripts["build"].(string)
	isNitro := exists(p.Dir, nitroServer) || p.findScript("nitro.config.js") != "" || strings.HasPrefix(build, "nitro")
	if !isNitro || pkg.checkFramework() != nil { // Nuxt has the same output, but is tested only with its Cloudflare adapter
		return nil
	}
	p.entryFile = nitroServer

	// The other presets leave the static files to their platform.
	var info struct{ Preset string }
	_ = strict.ReadJSONC(filepath.Join(p.Dir, nitroBuildInfo), &info) // packing reports a missing build
	if info.Preset != "" && info.Preset != "node-server" {
		p.lacksPart("%s was built with Nitro's preset %s: build it again with NITRO_PRESET=node-server", nitroServer, info.Preset)
	}

	if exists(p.Dir, "vercel.json") {
		p.warn("vercel.json does not apply to a Nitro server: use routeRules in Nitro's configuration, and [[on]] in perigee.toml for schedules")
	}
	return nil
}

func (p *Project) runsNitroServer() bool {
	return filepath.ToSlash(filepath.Clean(p.entryFile)) == nitroServer
}

// includeNitroFiles lets the server read its static files. It serves them itself, so that its route rules apply.
func (p *Project) includeNitroFiles() {
	m := p.Manifest
	if p.runsNitroServer() && m.Files == "" && defaults.VercelLayouts.AppliesTo(m) && isDir(p.Dir, nitroPublicDir) {
		m.Include = append(m.Include, nitroPublicDir)
	}
}
