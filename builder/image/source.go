package image

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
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

// localVariants lists the images in the file or directory that a value of container.image names, without reading their layers.
func localVariants(dir, reference string) (variants, error) {
	found := variants{}
	path, tag := LocalPath(dir, reference)
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("%w: create it first, or set build in the manifest", err)
	}
	if strings.HasPrefix(reference, layoutPrefix) {
		return found, found.addLayout(path, tag)
	}
	return found, found.addArchive(path, tag)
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
