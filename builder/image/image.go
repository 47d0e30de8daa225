// Package image packs a container function on the author's machine. It reads the image from a registry, a `docker save`
// archive or an OCI layout, checks its layers, and appends a directory. It needs no container engine, and unpacks nothing.
//
// Layers are kept in a cache directory, which several processes may share:
//
//	<digest>.tar.gz  a layer as nodes store it
//	<key>.json       the description of a layer by the hash of its content, of its entries by its digest, or of a
//	                 registry's image by its reference
package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
)

// Options adjust how an image is packed.
type Options struct {
	Nodes    []perigee.ContainerSupport // the nodes that could run the function; nil = unknown
	ReuseTag bool                       // the registry is not asked for a reference that was resolved in the last day
	CacheDir string                     // "" = perigee/layers in the user's cache directory
	Progress io.Writer                  // receives a line for each slow step; nil = none
	Include  []string                   // the paths below container.add to which .dockerignore does not apply
}

// packer holds the state of one call of Pack.
type packer struct {
	Options
	dir       string
	container *perigee.Container
	cache     cache
	notes     []string
	added     map[string]perigee.Bytes // see bundle.Archive
	databases []string                 // among the added files
}

// baseImage is an image for one architecture whose layers are in the cache.
type baseImage struct {
	Arch   string
	ID     string
	Config v1.Config
	Layers []layer
}

// Pack builds the bundle of the container function in dir, and lists its layers in m.Container.Images. They are valid only
// for the name that m has now.
func Pack(ctx context.Context, dir string, m *perigee.Manifest, o Options) (*bundle.Archive, error) {
	o.Progress = cmp.Or(o.Progress, io.Discard)
	c, err := openCache(o.CacheDir)
	if err != nil {
		return nil, err
	}
	defer c.prune()
	p := &packer{Options: o, dir: dir, container: m.Container, cache: c}
	var added *folder
	if m.Container.Add != "" { // a mistake here should not wait for a download
		added, err = p.listFolder()
		if err != nil {
			return nil, fmt.Errorf("container.add: %w", err)
		}
	}
	images, err := p.readImages(ctx)
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", m.Container.Image, err)
	}
	images, err = p.appendLayers(ctx, added, images)
	if err != nil {
		return nil, err
	}
	return p.archive(m, images)
}

func (p *packer) archive(m *perigee.Manifest, images []baseImage) (*bundle.Archive, error) {
	processes, files := map[string]bundle.Process{}, map[perigee.Digest]string{}
	packed := *m.Container
	packed.Images = nil
	for _, base := range images {
		process, err := processOf(m, base.Config)
		if err != nil {
			return nil, err
		}
		if err := checkEmulator(m, process); err != nil {
			return nil, err
		}
		image := perigee.Image{Arch: base.Arch, ID: base.ID}
		for i, l := range base.Layers {
			// An overlay cannot have a layer twice, and the upper copy hides the lower one.
			if l.Entries == 0 || slices.Contains(base.Layers[i+1:], l) {
				continue
			}
			image.Layers = append(image.Layers, perigee.Layer{
				Digest:   l.Digest,
				Size:     l.Size,
				Unpacked: l.Unpacked,
				Proof:    bundle.LayerProof(l.Key, m.Name),
			})
			files[l.Digest] = p.cache.layerFile(l.Digest)
		}
		processes[base.Arch] = process
		packed.Images = append(packed.Images, image)
	}
	m.Container = &packed
	if err := bundle.CheckManifest(m, nil); err != nil {
		return nil, err
	}
	archive, err := bundle.PackContainer(m, processes, files)
	if err != nil {
		return nil, err
	}
	archive.Notes, archive.Added = p.notes, p.added
	archive.Volumes = append(slices.Sorted(maps.Keys(images[0].Config.Volumes)), p.databases...)
	return archive, nil
}

// checkEmulator keeps a Lambda image from being taken for a web server. It does not choose the protocol, because that would
// make a handler public that on AWS may only have had triggers.
func checkEmulator(m *perigee.Manifest, process bundle.Process) error {
	line := strings.Join(slices.Concat(process.Entrypoint, process.Command), " ")
	startsEmulator := strings.Contains(line, "lambda-entrypoint.sh") || strings.Contains(line, bundle.LambdaEmulator)
	if startsEmulator && m.Container.Protocol == "" {
		return errors.New(bundle.LambdaEmulatorWarning)
	}
	return nil
}

// processOf applies the manifest to an image's configuration, as the flags of `docker run` do.
func processOf(m *perigee.Manifest, config v1.Config) (p bundle.Process, err error) {
	c := m.Container
	p = bundle.Process{
		Entrypoint: config.Entrypoint,
		Command:    config.Cmd,
		Env:        config.Env,
		Dir:        path.Join("/", cmp.Or(c.Workdir, config.WorkingDir)),
		User:       config.User,
		StopSignal: config.StopSignal,
	}
	if c.Entrypoint != nil {
		p.Entrypoint, p.Command = c.Entrypoint, nil
	}
	if slices.Equal(p.Entrypoint, []string{""}) {
		p.Entrypoint = nil
	}
	if c.Command != nil {
		p.Command = c.Command
	}
	if len(p.Entrypoint)+len(p.Command) == 0 {
		return p, errors.New(`the container has no command: set container.command, for example to ["node", "server.js"]`)
	}
	p.Port, err = portOf(m, config)
	return p, err
}

func portOf(m *perigee.Manifest, config v1.Config) (int, error) {
	port := m.Container.Port
	if text, ok := m.Env["PORT"]; ok {
		if parsePort(text) == 0 || (port != 0 && port != parsePort(text)) {
			return 0, fmt.Errorf("env.PORT is %q, but that variable tells the program its container.port: remove it", text)
		}
		return parsePort(text), nil
	}
	var exposed []int
	for name := range config.ExposedPorts {
		if n := parsePort(strings.TrimSuffix(name, "/tcp")); n != 0 {
			exposed = append(exposed, n)
		}
	}
	port = cmp.Or(port, parsePort(variable(config, "PORT")))
	if len(exposed) == 1 {
		port = cmp.Or(port, exposed[0])
	} else {
		port = cmp.Or(port, httpPort(exposed))
	}
	return cmp.Or(port, perigee.DefaultContainerPort), nil
}

// httpPort returns the port that most likely serves plain HTTP, or 0.
func httpPort(exposed []int) int {
	for _, usual := range []int{perigee.DefaultContainerPort, 80, 8000, 3000, 5000} {
		if slices.Contains(exposed, usual) {
			return usual
		}
	}
	for _, port := range slices.Sorted(slices.Values(exposed)) {
		if port >= 1024 && port%1000 != 443 { // the others belong to services such as SSH, or to TLS
			return port
		}
	}
	return 0
}

// parsePort returns 0 for anything but a port number.
func parsePort(text string) int {
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return int(n)
}

// variable returns the value of an image's environment variable, or "".
func variable(config v1.Config, name string) (value string) {
	for _, entry := range config.Env {
		if rest, ok := strings.CutPrefix(entry, name+"="); ok {
			value = rest
		}
	}
	return value
}

// maxLayerBytes returns the unpacked size beyond which no node would take a layer.
func (p *packer) maxLayerBytes() perigee.Bytes {
	var most perigee.Bytes
	for _, n := range p.Nodes {
		most = max(most, cmp.Or(n.MaxImage, bundle.MaxLayerBytes))
	}
	return min(cmp.Or(most, bundle.MaxLayerBytes), bundle.MaxLayerBytes)
}
