package project

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/image"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// takeContainerInclude removes the paths below container.add from the key include. They only override .dockerignore while the
// image is packed, and nodes refuse the key beside a container.
func (p *Project) takeContainerInclude() {
	m := p.Manifest
	if m.Container == nil || m.Container.Add == "" {
		return
	}

	var others []string
	for _, name := range m.Include {
		if below, err := filepath.Rel(m.Container.Add, name); err == nil && filepath.IsLocal(below) {
			p.containerInclude = append(p.containerInclude, filepath.ToSlash(below))
		} else {
			others = append(others, name)
		}
	}
	m.Include = others
}

// packContainer reads the image of a container function, and lists its layers in the manifest.
func (p *Project) packContainer(ctx context.Context, progress io.Writer) (*bundle.Archive, error) {
	o := image.Options{Nodes: p.options.ContainerNodes, Progress: progress, Include: p.containerInclude}
	if p.options.Dev {
		o.Nodes, o.ReuseTag = []perigee.ContainerSupport{{Arch: runtime.GOARCH}}, true
	}
	archive, err := image.Pack(ctx, p.Dir, p.Manifest, o)
	if err != nil {
		return nil, err
	}
	p.inspectContainer(archive.Volumes)
	archive.Notes = slices.Concat(p.warnings, archive.Notes)
	return archive, nil
}

func (p *Project) inspectContainer(imageVolumes []string) {
	p.checkContainerVolumes(imageVolumes)
	p.checkDjangoContainer()
	p.checkDjangoDebugInContainer()
}

// CheckContainer returns those errors of Pack that do not depend on the image.
func (p *Project) CheckContainer() error {
	p.inspectContainer(nil)
	return errors.Join(p.checkRestriction(), p.checkRefusals())
}

var nativeProjectFile = regexp.MustCompile(`^(Dockerfile|Containerfile|Gemfile|pom\.xml|build\.gradle(\.kts)?|composer\.json|mix\.exs|.+\.(csproj|ps1))$`)

// hasNativeProject reports whether a directory has the project file of an image, or of a language that needs one.
func hasNativeProject(dir string) bool {
	entries, _ := os.ReadDir(dir) // the caller reports a missing directory
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return nativeProjectFile.MatchString(e.Name()) })
}
