package project

import (
	"path/filepath"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/perigee-edge/perigee/internal/builder/image"
	"github.com/perigee-edge/perigee/internal/sys/strict"
)

// volumeWarnings names the directories that the project keeps on a disk on Fly.io or with Kamal. Perigee needs neither
// file, so one that is missing or invalid says nothing.
func (p *Project) volumeWarnings() (warnings []string) {
	const flyFile, kamalFile = "fly.toml", "config/deploy.yml"
	var fly map[string]any
	text, _ := strict.ReadThirdPartyConfig(filepath.Join(p.Dir, flyFile))
	_ = toml.Unmarshal(text, &fly)
	for _, mount := range (yamlValue{value: fly}).get("mounts").list() {
		warnings = append(warnings, image.LossWarning(p.Manifest.Container, flyFile+" mounts a volume at", mount.get("destination").text())...)
	}
	text, _ = strict.ReadThirdPartyConfig(filepath.Join(p.Dir, kamalFile))
	kamal, _ := parseYAML(text)
	for _, volume := range kamal.get("volumes").list() {
		if parts := strings.Split(volume.text(), ":"); len(parts) > 1 && parts[len(parts)-1] != "ro" {
			warnings = append(warnings, image.LossWarning(p.Manifest.Container, kamalFile+" mounts a volume at", parts[1])...)
		}
	}
	return warnings
}
