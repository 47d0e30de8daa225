package project

import (
	"context"
	"io"
	"runtime"
	"slices"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/image"
	"github.com/perigee-edge/perigee/internal/cluster/bundle"
)

// packContainer reads the image of a container function, and lists its layers in the manifest.
func (p *Project) packContainer(ctx context.Context, progress io.Writer) (*bundle.Archive, error) {
	o := image.Options{Nodes: p.options.ContainerNodes, Progress: progress}
	if p.options.Dev {
		o.Nodes, o.ReuseTag = []perigee.ContainerSupport{{Arch: runtime.GOARCH}}, true
	}
	archive, err := image.Pack(ctx, p.Dir, p.Manifest, o)
	if err != nil {
		return nil, err
	}
	archive.Notes = slices.Concat(p.warnings, archive.Notes)
	return archive, nil
}
