package image

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzip"
)

const (
	whiteoutPrefix = ".wh."
	opaqueWhiteout = ".wh..wh..opq"
	maxLinks       = 40 // in one path, as in Linux
)

// tree is the file system that layers form, from the lowest layer to the highest.
type tree []listing

// listing has the entries of a layer by absolute path, including its whiteouts.
type listing map[string]attributes

// attributes describes an entry. It is zero for anything but a directory or a symbolic link.
type attributes struct {
	IsDir bool   `json:",omitempty"`
	Mode  int64  `json:",omitempty"`
	UID   int    `json:",omitempty"`
	GID   int    `json:",omitempty"`
	Link  string `json:",omitempty"`
}

// lookup returns the entry that a container sees at a path. It follows no links.
func (t tree) lookup(name string) (attributes, bool) {
	for _, l := range slices.Backward(t) {
		if a, ok := l[name]; ok {
			return a, true
		}
		if l.hides(name) {
			break
		}
	}
	return attributes{}, false
}

// resolve follows the symbolic links in an absolute path, which need not exist.
func (t tree) resolve(name string) (string, error) {
	resolved, links := "/", 0
	for rest := strings.Split(name, "/"); len(rest) > 0; {
		next := path.Join(resolved, rest[0])
		rest = rest[1:]
		a, _ := t.lookup(next)
		if a.Link == "" {
			resolved = next
			continue
		}

		links++
		if links > maxLinks {
			return "", fmt.Errorf("the image's symbolic links in %s form a loop: use another path", name)
		}
		if path.IsAbs(a.Link) {
			resolved = "/"
		}
		rest = append(strings.Split(a.Link, "/"), rest...)
	}
	return resolved, nil
}

// hides reports whether the layer deletes a path of the layers below it.
func (l listing) hides(name string) bool {
	for _, p := range lineage(name) {
		dir, base := path.Split(p)
		_, deleted := l[dir+whiteoutPrefix+base]
		_, emptied := l[dir+opaqueWhiteout]
		a, listed := l[p]
		if deleted || emptied || (listed && !a.IsDir) {
			return true
		}
	}
	return false
}

// add records an entry, and the parents that unpacking creates for it.
func (l listing) add(h *tar.Header) {
	name := path.Join("/", h.Name)
	for _, p := range lineage(path.Dir(name)) {
		if _, listed := l[p]; !listed {
			l[p] = attributes{IsDir: true, Mode: 0o755}
		}
	}

	switch h.Typeflag {
	case tar.TypeDir:
		l[name] = attributes{IsDir: true, Mode: h.Mode & 0o7777, UID: h.Uid, GID: h.Gid}
	case tar.TypeSymlink:
		l[name] = attributes{Link: h.Linkname}
	default:
		l[name] = attributes{}
	}
}

// lineage returns a clean absolute path, followed by its parents below the root.
func lineage(name string) (paths []string) {
	for ; name != "/"; name = path.Dir(name) {
		paths = append(paths, name)
	}
	return paths
}

// tree returns the file system of layers that are in the cache.
func (c cache) tree(ctx context.Context, layers []layer) (tree, error) {
	t := make(tree, len(layers))
	for i, l := range layers {
		key := "listing " + l.Digest.String()
		if c.load(key, &t[i]) {
			continue
		}

		var err error
		t[i], err = listLayer(ctx, c.layerFile(l.Digest))
		if err == nil {
			err = c.save(key, t[i])
		}
		if err != nil {
			return nil, fmt.Errorf("list layer %d of %d: %w", i+1, len(layers), err)
		}
	}
	return t, nil
}

func listLayer(ctx context.Context, file string) (listing, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}

	archive, l := tar.NewReader(plain), listing{}
	for ctx.Err() == nil {
		h, err := archive.Next()
		if err == io.EOF {
			return l, nil
		} else if err != nil {
			return nil, err
		}
		l.add(h)
	}
	return nil, context.Cause(ctx)
}
