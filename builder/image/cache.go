package image

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

const (
	cacheRetention = 14 * 24 * time.Hour
	// Each edit leaves a layer behind, so beyond cacheBytes the least recently used files go sooner. Those of the last
	// cacheGraceTime stay, because another process may be uploading them.
	cacheBytes     = 10 << 30
	cacheGraceTime = 6 * time.Hour
)

// cache is the directory of layers. Files appear by renaming, and their modification time is that of their last use.
type cache string

func openCache(dir string) (cache, error) {
	if dir == "" {
		user, err := os.UserCacheDir()
		if err != nil {
			return "", fmt.Errorf("find a directory for the image's layers: %w", err)
		}
		dir = filepath.Join(user, "perigee", "layers")
	}
	return cache(dir), os.MkdirAll(dir, 0o700)
}

func (c cache) layerFile(d perigee.Digest) string {
	return filepath.Join(string(c), fmt.Sprintf("%x.tar.gz", d[:]))
}

func (c cache) entryFile(key string) string {
	return strings.TrimSuffix(c.layerFile(digest.Sum([]byte(key))), ".tar.gz") + ".json"
}

// load reads the entry with a key into v, and reports whether there is a usable one.
func (c cache) load(key string, v any) bool {
	text, err := os.ReadFile(c.entryFile(key))
	markUsed(c.entryFile(key))
	return err == nil && json.Unmarshal(text, v) == nil
}

func (c cache) save(key string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return osfile.WriteAtomic(c.entryFile(key), text)
}

// layer returns the layer that was added with a key, if its file is intact.
func (c cache) layer(key string) (l layer, ok bool) {
	ok = c.load(key, &l) && c.isIntact(l)
	return l, ok
}

func (c cache) hasImages(images []baseImage) bool {
	for _, image := range images {
		for _, l := range image.Layers {
			if !c.isIntact(l) {
				return false
			}
		}
	}
	return len(images) > 0
}

func (c cache) isIntact(l layer) bool {
	f, err := os.Open(c.layerFile(l.Digest))
	if err != nil {
		return false
	}
	defer f.Close()
	markUsed(f.Name())
	h := bundle.NewLayerKey()
	n, err := io.Copy(h, f)
	return err == nil && n == int64(l.Size) && digest.FromHash(h) == l.Key
}

func markUsed(file string) {
	_ = os.Chtimes(file, time.Time{}, time.Now()) // at worst, the file is pruned and made again
}

// addLayer stores the compressed layer that write produces.
func (c cache) addLayer(ctx context.Context, key string, write func(io.Writer) (contents, error)) (l layer, err error) {
	f, err := os.CreateTemp(string(c), "new-")
	if err != nil {
		return l, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	sum, secret := digest.New(), bundle.NewLayerKey()
	counted := &countingWriter{ctx: ctx, w: io.MultiWriter(f, sum, secret)}
	out := bufio.NewWriterSize(counted, 128<<10)
	l.contents, err = write(out)
	if err != nil {
		return l, err
	}
	if err := errors.Join(out.Flush(), f.Close()); err != nil {
		return l, err
	}
	l.Digest, l.Key, l.Size = digest.FromHash(sum), digest.FromHash(secret), counted.n
	if err := osfile.Rename(f.Name(), c.layerFile(l.Digest)); err != nil {
		return l, err
	}
	return l, c.save(key, l)
}

// cacheWriteError tells a full disk or an interruption from damage in the layer that is being read.
type cacheWriteError struct{ error }

func (e cacheWriteError) Unwrap() error { return e.error }

// countingWriter counts bytes, and fails once its context is done.
type countingWriter struct {
	ctx context.Context
	w   io.Writer
	n   perigee.Bytes
}

func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += perigee.Bytes(n)
	if err := cmp.Or(err, context.Cause(c.ctx)); err != nil {
		return n, cacheWriteError{err}
	}
	return n, nil
}

// prune deletes old files. What it cannot delete is tried again by the next build.
func (c cache) prune() {
	entries, _ := os.ReadDir(string(c))
	var files []os.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	var total int64
	for _, f := range files {
		total += f.Size()
		if age := time.Since(f.ModTime()); age > cacheRetention || (total > cacheBytes && age > cacheGraceTime) {
			_ = os.Remove(filepath.Join(string(c), f.Name()))
		}
	}
}
