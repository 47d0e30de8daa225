package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/sync/errgroup"

	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

const (
	concurrentLayers = 3
	downloadAttempts = 4
	tagReuseTime     = 24 * time.Hour
)

// resolvedTag is the cache entry of a reference to a registry.
type resolvedTag struct {
	At     time.Time
	Digest v1.Hash // the digest of the index or manifest
	Images []baseImage
}

// readImages brings the image of each wanted architecture into the cache.
func (p *packer) readImages(ctx context.Context) ([]baseImage, error) {
	if local, _ := LocalPath(p.dir, p.container.Image); local == "" {
		return p.pullImages(ctx)
	}

	found, err := localVariants(p.dir, p.container.Image)
	if err != nil {
		return nil, err
	}
	return p.readVariants(ctx, found)
}

// pullImages is readImages for a registry. It pulls nothing if the cache has what the reference names.
func (p *packer) pullImages(ctx context.Context) ([]baseImage, error) {
	key := fmt.Sprint("tag ", p.container.Image, p.wantedArchitectures(), len(p.container.Architectures) > 0)
	var last resolvedTag
	cached := p.cache.load(key, &last) && p.cache.hasImages(last.Images)
	if cached && p.ReuseTag && time.Since(last.At).Abs() < tagReuseTime {
		return last.Images, nil
	}

	source, err := openRemote(ctx, p.container.Image)
	if err != nil {
		return nil, err
	}
	if !cached || !source.hasDigest(ctx, last.Digest) {
		var found variants
		found, last.Digest, err = source.variants(ctx)
		if err == nil {
			last.Images, err = p.readVariants(ctx, found)
		}
		if err != nil {
			return nil, source.explain(err)
		}
	}

	last.At = time.Now()
	return last.Images, p.cache.save(key, last)
}

func (p *packer) readVariants(ctx context.Context, found variants) ([]baseImage, error) {
	architectures, err := p.chooseArchitectures(found)
	if err != nil {
		return nil, err
	}
	var images []baseImage
	for _, arch := range architectures {
		image, err := found["linux/"+arch]()
		if err != nil {
			return nil, err
		}
		base, err := p.readImage(ctx, arch, image)
		if err != nil {
			return nil, err
		}
		images = append(images, base)
	}
	return images, nil
}

// wantedArchitectures returns those of the manifest, or else those of the nodes, sorted.
func (p *packer) wantedArchitectures() []string {
	wanted := slices.Clone(p.container.Architectures)
	if len(wanted) == 0 {
		for _, n := range p.Nodes {
			wanted = append(wanted, n.Arch)
		}
	}
	slices.Sort(wanted)
	return slices.Compact(wanted)
}

// chooseArchitectures returns those of the manifest, or else those that the nodes and the image share. If the nodes are
// unknown, it returns one, preferably this machine's.
func (p *packer) chooseArchitectures(found variants) ([]string, error) {
	if len(found) == 0 {
		return nil, errors.New("it has no image that names its operating system and architecture")
	}
	has := strings.Join(slices.Sorted(maps.Keys(found)), ", ")
	lacks := func(arch string) bool { return found["linux/"+arch] == nil }
	if i := slices.IndexFunc(p.container.Architectures, lacks); i >= 0 {
		return nil, fmt.Errorf("it is for %s, but container.architectures lists %s: build it with --platform linux/%[2]s", has, p.container.Architectures[i])
	}
	wanted := p.wantedArchitectures()
	if len(wanted) == 0 && !lacks(runtime.GOARCH) {
		return []string{runtime.GOARCH}, nil
	}
	if len(wanted) == 0 {
		wanted = slices.Sorted(slices.Values(bundle.Architectures()))
	}
	shared := slices.DeleteFunc(slices.Clone(wanted), lacks)
	if len(shared) == 0 {
		return nil, fmt.Errorf("it is for %s, but the nodes need linux/%s: build it with --platform linux/%s", has, strings.Join(wanted, " or linux/"), wanted[0])
	}
	return shared, nil
}

func (p *packer) readImage(ctx context.Context, arch string, image v1.Image) (baseImage, error) {
	config, err := image.ConfigFile()
	if err != nil {
		return baseImage{}, fmt.Errorf("read its configuration: %w", err)
	}
	id, errID := image.ConfigName()
	sources, errLayers := image.Layers()
	hashes := config.RootFS.DiffIDs
	switch err := errors.Join(errID, errLayers); {
	case err != nil:
		return baseImage{}, err
	case config.Architecture != arch:
		return baseImage{}, fmt.Errorf("its index lists it for %s, but it was built for %q: build it again with --platform linux/%[1]s", arch, config.Architecture)
	case len(sources) != len(hashes):
		return baseImage{}, fmt.Errorf("it has %d layers, but its configuration lists %d: build it again", len(sources), len(hashes))
	case len(sources) > bundle.MaxLayers:
		return baseImage{}, fmt.Errorf("it has %d layers, and the limit is %d: combine steps of its build", len(sources), bundle.MaxLayers)
	}
	base := baseImage{Arch: arch, ID: id.String(), Config: config.Config, Layers: make([]layer, len(sources))}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentLayers)
	for i, source := range sources {
		cached, ok := p.cache.layer(hashes[i].String())
		if ok {
			base.Layers[i] = cached
			continue
		}
		fmt.Fprintf(p.Progress, "reading layer %d of %d of %s (%s)\n", i+1, len(sources), p.container.Image, arch)
		group.Go(func() (err error) {
			base.Layers[i], err = p.fetchLayer(ctx, source, hashes[i])
			if err != nil {
				return fmt.Errorf("layer %d of %d: %w", i+1, len(sources), err)
			}
			return nil
		})
	}
	return base, group.Wait()
}

// fetchLayer is readLayer, but repeats a download that was cut or has stalled.
func (p *packer) fetchLayer(ctx context.Context, source v1.Layer, content v1.Hash) (layer, error) {
	local, _ := LocalPath(p.dir, p.container.Image)
	for attempt := 1; ; attempt++ {
		l, err := p.readLayer(ctx, source, content)
		cut := errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, new(*net.OpError))
		if local != "" || !cut || attempt == downloadAttempts || !backoff.Sleep(ctx, time.Duration(attempt-1)*time.Second) {
			return l, err
		}
	}
}

// readLayer copies a layer into the cache. content is the hash of its tar archive.
func (p *packer) readLayer(ctx context.Context, source v1.Layer, content v1.Hash) (layer, error) {
	if ctx.Err() != nil {
		return layer{}, context.Cause(ctx)
	}
	in, err := source.Compressed()
	if err != nil {
		return layer{}, err
	}
	defer in.Close()
	return p.cache.addLayer(ctx, content.String(), func(out io.Writer) (contents, error) {
		return convertLayer(out, in, content, p.maxLayerBytes())
	})
}
