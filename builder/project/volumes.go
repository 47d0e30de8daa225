package project

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/startup"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// This file refuses a project that has asked for a disk, unless its manifest says that the data may be lost.

const noDiskAdvice = "if the app keeps nothing there that must last, set adopt.disk = false"

// checkContainerVolumes refuses the paths with data that container.scratch does not cover. inImage are the image's own.
func (p *Project) checkContainerVolumes(inImage []string) {
	volumes := slices.Concat(p.start.Volumes, p.kamalVolumes())
	for _, name := range inImage {
		volumes = append(volumes, startup.Volume{File: "the image", Path: name})
	}

	scratch := slices.Clone(p.Manifest.Container.Scratch)
	var lost []string
	for _, v := range volumes {
		if !slices.ContainsFunc(scratch, func(dir string) bool { return isAtOrBelow(v.Path, dir) }) {
			scratch = append(scratch, path.Join("/", v.Path))
			lost = append(lost, fmt.Sprintf("%q (%s)", v.Path, v.File))
		}
	}
	if len(lost) > 0 {
		p.refuseDeploy("the app keeps data in %s, but what a container writes is lost when it stops: %s\nif that data may be lost, set container.scratch = %s",
			strings.Join(lost, ", "), bundle.KeepDataAdvice, tomlList(scratch))
	}
}

// kamalVolumes returns the volumes of a project that Kamal deploys. A file that is missing or invalid has none.
func (p *Project) kamalVolumes() (volumes []startup.Volume) {
	const file = "config/deploy.yml"
	kamal, _ := parseYAML(p.readOptional(file))
	for _, volume := range kamal.get("volumes").list() {
		if parts := strings.Split(volume.text(), ":"); len(parts) > 1 && parts[len(parts)-1] != "ro" {
			volumes = append(volumes, startup.Volume{File: file, Path: parts[1]})
		}
	}
	return volumes
}

// checkProgramVolumes refuses the volumes of a function in WebAssembly or on V8, except those with a replicated database.
func (p *Project) checkProgramVolumes() {
	for _, v := range p.start.Volumes {
		hasDatabase := slices.ContainsFunc(p.databaseFiles(), func(file string) bool { return isAtOrBelow(file, v.Path) })
		if !hasDatabase && !p.Manifest.Declines(perigee.AdoptDisk) {
			p.refuseDeploy("%s mounts a volume at %q, but a function has no disk: keep records in [sql] and uploads in [blob] (see docs/data/storage.md); %s",
				v.File, v.Path, noDiskAdvice)
		}
	}
}

func isAtOrBelow(name, dir string) bool {
	return strings.HasPrefix(path.Join("/", name)+"/", strings.TrimSuffix(path.Clean(dir), "/")+"/")
}
