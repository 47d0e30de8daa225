package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/klauspost/compress/gzip"
)

const (
	archivePrefix = "docker-archive:"
	layoutPrefix  = "oci:"
	tagAnnotation = "org.opencontainers.image.ref.name"
	maxIndexDepth = 4
)

// variants maps a platform, such as "linux/amd64", to a function that opens its image.
type variants map[string]func() (v1.Image, error)

// LocalPath returns the file or directory that a value of container.image names, and the tag after it. The path is ""
// for an image in a registry.
func LocalPath(dir, reference string) (path, tag string) {
	if !strings.HasPrefix(reference, archivePrefix) && !strings.HasPrefix(reference, layoutPrefix) {
		return "", ""
	}
	_, rest, _ := strings.Cut(reference, ":")
	path, tag, _ = strings.Cut(rest, ":")
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	return path, tag
}

// findVariants lists the images behind a value of container.image, without reading their layers.
func findVariants(ctx context.Context, dir, reference string) (variants, error) {
	found := variants{}
	path, tag := LocalPath(dir, reference)
	if path == "" {
		return found, found.addRemote(ctx, reference)
	}
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("%w: create it first, or set build in the manifest", err)
	}
	if strings.HasPrefix(reference, layoutPrefix) {
		return found, found.addLayout(path, tag)
	}
	return found, found.addArchive(path, tag)
}

func (v variants) addRemote(ctx context.Context, reference string) error {
	if strings.HasSuffix(reference, ".tar") || strings.HasSuffix(reference, ".tar.gz") || strings.IndexAny(reference, "./") == 0 {
		return fmt.Errorf("this looks like a path: write %q for the output of `docker save`, or %q for an OCI layout", archivePrefix+reference, layoutPrefix+reference)
	}
	ref, err := name.ParseReference(strings.TrimPrefix(reference, "docker://"))
	if err != nil {
		return fmt.Errorf("%w: write it in lower case, like registry.example.com/shop:1.2", err)
	}
	found, err := remote.Get(ref, remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain), remote.WithTransport(registryTransport()))
	if err != nil {
		return explainRegistryError(ref, err)
	}
	if found.MediaType.IsIndex() {
		index, err := found.ImageIndex()
		if err != nil {
			return err
		}
		return v.addIndex(index, "", 0)
	}
	image, err := found.Image()
	if err != nil {
		return err
	}
	return v.addImage(image)
}

func explainRegistryError(ref name.Reference, err error) error {
	const local = "for an image that only your Docker has, run `docker save -o image.tar IMAGE` and write \"docker-archive:image.tar\""
	refusal, ok := errors.AsType[*transport.Error](err)
	switch {
	case !ok:
		return err
	case refusal.StatusCode == http.StatusUnauthorized || refusal.StatusCode == http.StatusForbidden:
		return fmt.Errorf("the registry denies access: check the name, or run `docker login %s`; %s (%w)", ref.Context().RegistryStr(), local, err)
	case refusal.StatusCode == http.StatusNotFound:
		return fmt.Errorf("the registry does not have it: check the name and the tag; %s (%w)", local, err)
	}
	return err
}

func (v variants) addLayout(dir, tag string) error {
	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		return fmt.Errorf("expected a directory with an OCI layout, so unpack it if it is an archive: %w", err)
	}
	manifest, err := index.IndexManifest()
	if err != nil {
		return fmt.Errorf("index.json is damaged: %w", err)
	}
	var tags []string
	for _, d := range manifest.Manifests {
		if t := d.Annotations[tagAnnotation]; t != "" && !slices.Contains(tags, t) {
			tags = append(tags, t)
		}
	}
	if (tag == "" && len(tags) > 1) || (tag != "" && !slices.Contains(tags, tag)) {
		return errChooseTag(tags)
	}
	if tag == "" && len(tags) == 1 { // entries without a tag are left over from earlier builds
		tag = tags[0]
	}
	return v.addIndex(index, tag, 0)
}

func errChooseTag(tags []string) error {
	return fmt.Errorf("it has images with the tags %q: append a colon and one of them to the path", tags)
}

func (v variants) addArchive(file, tag string) error {
	open := func() (io.ReadCloser, error) { return openArchive(file) }
	manifest, err := tarball.LoadManifest(open)
	if err != nil {
		return fmt.Errorf("expected the complete output of `docker save`: %w", err)
	}
	var selected *name.Tag
	if tag != "" {
		parsed, err := name.NewTag(tag)
		if err != nil {
			return err
		}
		selected = &parsed
	} else if len(manifest) > 1 {
		var tags []string
		for _, d := range manifest {
			tags = append(tags, d.RepoTags...)
		}
		return errChooseTag(tags)
	}
	image, err := tarball.Image(open, selected)
	if err != nil {
		return err
	}
	return v.addImage(image)
}

// openArchive opens a tar archive that may be compressed. A plain one stays seekable, which makes finding an entry fast.
func openArchive(file string) (io.ReadCloser, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	magic := make([]byte, len(gzipMagic))
	_, _ = f.ReadAt(magic, 0) // the tar reader reports a short file
	if string(magic) != gzipMagic {
		return f, nil
	}
	plain, err := gzip.NewReader(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{plain, f}, nil
}

// addIndex adds the entries that have a tag, or all of them. As the OCI specification says, the first match for a platform
// wins, but one for newer processors, such as amd64/v4, comes last.
func (v variants) addIndex(index v1.ImageIndex, tag string, depth int) error {
	if depth > maxIndexDepth {
		return fmt.Errorf("its indexes are nested more than %d deep", maxIndexDepth)
	}
	manifest, err := index.IndexManifest()
	if err != nil {
		return err
	}
	byLevel := func(a, b v1.Descriptor) int { return strings.Compare(processorLevel(a), processorLevel(b)) }
	for _, d := range slices.SortedStableFunc(slices.Values(manifest.Manifests), byLevel) {
		if tag != "" && d.Annotations[tagAnnotation] != tag {
			continue
		}
		if err := v.addEntry(index, d, depth); err != nil {
			return err
		}
	}
	return nil
}

// processorLevel returns an entry's variant, or "" if every processor of its architecture runs it.
func processorLevel(d v1.Descriptor) string {
	if d.Platform == nil || d.Platform.Variant == "v1" || d.Platform.Variant == "v8" {
		return ""
	}
	return d.Platform.Variant
}

func (v variants) addEntry(index v1.ImageIndex, d v1.Descriptor, depth int) error {
	switch {
	case d.MediaType.IsIndex():
		inner, err := index.ImageIndex(d.Digest)
		if err != nil {
			return err
		}
		return v.addIndex(inner, "", depth+1)
	case !d.MediaType.IsImage():
	case d.Platform == nil:
		image, err := index.Image(d.Digest)
		if err != nil {
			return err
		}
		return v.addImage(image)
	default:
		v.add(d.Platform.OS, d.Platform.Architecture, func() (v1.Image, error) { return index.Image(d.Digest) })
	}
	return nil
}

func (v variants) addImage(image v1.Image) error {
	config, err := image.ConfigFile()
	if err != nil {
		return fmt.Errorf("read its configuration: %w", err)
	}
	v.add(config.OS, config.Architecture, func() (v1.Image, error) { return image, nil })
	return nil
}

func (v variants) add(system, arch string, open func() (v1.Image, error)) {
	platform := system + "/" + arch
	if v[platform] == nil && arch != "" && arch != "unknown" { // "unknown" marks an attestation
		v[platform] = open
	}
}
