package project

import (
	"cmp"
	"path/filepath"
	"strings"

	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// The output of Nitro, with which Nuxt and several other frameworks build their servers.
const (
	nitroServer     = ".output/server/index.mjs"
	nitroPublicDir  = ".output/public"
	nitroBuildInfo  = ".output/nitro.json"
	nitroNodePreset = "node-server"
)

// nitroPreset returns the platform that the server was built for.
func (p *Project) nitroPreset() string {
	var info struct{ Preset string }
	_ = strict.ReadJSONC(filepath.Join(p.Dir, nitroBuildInfo), &info) // the project may not be built
	return cmp.Or(strings.ReplaceAll(info.Preset, "_", "-"), nitroNodePreset)
}

func (p *Project) runsNitroServer() bool {
	return filepath.ToSlash(filepath.Clean(p.entryFile)) == nitroServer
}
