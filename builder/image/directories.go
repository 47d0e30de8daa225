package image

import (
	"archive/tar"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// In an overlay, a directory has the owner and mode that the highest layer gives it. An image therefore ends with a layer
// of directories, if it needs one: those of the image that the added folder covers, and volumes that no layer contains.
// The folder's own layers stay the same for every architecture.

// appendDirectories adds the layer of directories to an image whose own layers form base. added lists the folder's layers.
func (p *packer) appendDirectories(ctx context.Context, image *baseImage, base tree, added listing) error {
	dirs := listing{}
	for name, covering := range added {
		if !covering.IsDir {
			continue
		}

		// The program may run as another user than the directory's owner, so it also needs the folder's permissions.
		original, _ := base.lookup(name)
		original.Mode |= covering.Mode
		if original.IsDir && original != covering {
			dirs[name] = original
		}
	}

	all := append(slices.Clip(base), added)
	for volume := range image.Config.Volumes {
		name, err := all.resolve(path.Join("/", volume))
		if err != nil {
			continue // the program will see the loop itself
		}
		for _, missing := range all.missingDirs(name) {
			dirs[missing] = attributes{IsDir: true, Mode: dirMode(image.Config)}
		}
	}
	if len(dirs) == 0 {
		return nil
	}

	// A parent that this layer left out would pass to root.
	for _, name := range slices.Collect(maps.Keys(dirs)) {
		for _, parent := range lineage(name) {
			if !dirs[parent].IsDir {
				dirs[parent], _ = all.lookup(parent)
			}
		}
	}

	l, err := p.cache.directoryLayer(ctx, dirs)
	image.Layers = append(image.Layers, l)
	return err
}

// missingDirs returns the directories to create so that a path exists, or nil if a file is in the way.
func (t tree) missingDirs(name string) (missing []string) {
	for _, p := range lineage(name) {
		a, exists := t.lookup(p)
		if !exists {
			missing = append(missing, p)
		} else if !a.IsDir {
			return nil
		}
	}
	return missing
}

func (c cache) directoryLayer(ctx context.Context, dirs listing) (layer, error) {
	key := fmt.Sprintf("directories %#v", dirs)
	if l, ok := c.layer(key); ok {
		return l, nil
	}

	return c.addLayer(ctx, key, func(out io.Writer) (contents, error) {
		return writeLayer(ctx, out, len(dirs), func(archive *tar.Writer) (err error) {
			for _, name := range slices.Sorted(maps.Keys(dirs)) {
				a := dirs[name]
				h := tar.Header{Typeflag: tar.TypeDir, Name: belowRoot(name) + "/", Mode: a.Mode, Uid: a.UID, Gid: a.GID}
				err = cmp.Or(err, archive.WriteHeader(&h))
			}
			return err
		})
	})
}

// dirMode returns the mode of a new directory. Frameworks write caches beside their code, and the ID of a named user is
// only in the image.
func dirMode(config v1.Config) int64 {
	user, _, _ := strings.Cut(config.User, ":")
	if user == "" || user == "root" || user == "0" {
		return 0o755
	}
	return 0o1777
}
