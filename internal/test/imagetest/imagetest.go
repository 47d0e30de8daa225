// Package imagetest builds container images for tests, and offers them in each form that container.image accepts. It needs
// only the Go toolchain.
package imagetest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/fstest"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/image"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/testprog"
)

// Program builds a Go package as a static program, and returns an image whose command is that program, /program.
func Program(t testing.TB, pkg string) v1.Image {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "program"), testprog.Build(t, testprog.Linux, ".", pkg), 0o755); err != nil {
		t.Fatal(err)
	}
	return FromDir(t, dir, "/program")
}

// FromDir returns an image for this machine whose root is a copy of dir.
func FromDir(t testing.TB, dir string, command ...string) v1.Image {
	t.Helper()
	return FromLayers(t, command, layerOf(t, os.DirFS(dir)))
}

// FromFiles returns an image for this machine with these executable files. Their names have no leading slash.
func FromFiles(t testing.TB, files map[string]string, command ...string) v1.Image {
	t.Helper()
	tree := fstest.MapFS{}
	for file, content := range files {
		tree[file] = &fstest.MapFile{Data: []byte(content), Mode: 0o755}
	}
	return FromLayers(t, command, layerOf(t, tree))
}

// FromLayers returns an image for this machine.
func FromLayers(t testing.TB, command []string, layers ...v1.Layer) v1.Image {
	t.Helper()
	img, err := mutate.AppendLayers(empty.Image, layers...)
	check(t, err)
	return Configure(t, img, func(c *v1.ConfigFile) {
		c.OS, c.Architecture, c.Config.Cmd = "linux", runtime.GOARCH, command
	})
}

// Configure returns an image with a changed configuration.
func Configure(t testing.TB, img v1.Image, change func(*v1.ConfigFile)) v1.Image {
	t.Helper()
	config, err := img.ConfigFile()
	check(t, err)
	config = config.DeepCopy()
	change(config)
	img, err = mutate.ConfigFile(img, config)
	check(t, err)
	return img
}

// layerOf packs files that belong to root, whoever runs the test.
func layerOf(t testing.TB, files fs.FS) v1.Layer {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	check(t, fs.WalkDir(files, ".", func(file string, d fs.DirEntry, err error) error {
		if err != nil || file == "." {
			return err
		}
		info, err := d.Info()
		check(t, err)
		h := &tar.Header{Name: file, Mode: int64(info.Mode().Perm())}
		var content []byte
		switch {
		case d.IsDir():
			h.Typeflag, h.Mode = tar.TypeDir, h.Mode|0o755
		case d.Type() == fs.ModeSymlink:
			h.Typeflag = tar.TypeSymlink
			h.Linkname, err = fs.ReadLink(files, file)
		default:
			content, err = fs.ReadFile(files, file)
			h.Size = int64(len(content))
		}
		check(t, cmp.Or(err, w.WriteHeader(h)))
		_, err = w.Write(content)
		return err
	}))
	check(t, w.Close())
	return Layer(t, archive.Bytes())
}

// Layer returns the layer with a tar archive.
func Layer(t testing.TB, archive []byte, options ...tarball.LayerOption) v1.Layer {
	t.Helper()
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(archive)), nil }
	l, err := tarball.LayerFromOpener(open, append(options, tarball.WithCompressedCaching)...)
	check(t, err)
	return l
}

// Push serves an image or an index from a new loopback registry until the test ends, and returns its reference.
func Push(t testing.TB, img remote.Taggable) string {
	t.Helper()
	return PushBehind(t, img, func(h http.Handler) http.Handler { return h })
}

// PushBehind is Push with a handler in front of the registry, which sees only the requests after the push.
func PushBehind(t testing.TB, img remote.Taggable, wrap func(http.Handler) http.Handler) string {
	t.Helper()
	const repository = "/test/app:1"
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	direct := httptest.NewServer(store)
	defer direct.Close()
	ref, err := name.ParseReference(direct.Listener.Addr().String() + repository)
	check(t, err)
	check(t, remote.Push(ref, img, remote.WithTransport(direct.Client().Transport)))
	server := httptest.NewServer(wrap(store))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String() + repository
}

// Layout writes an image as an OCI layout, and returns its reference.
func Layout(t testing.TB, img v1.Image) string {
	t.Helper()
	dir, err := layout.Write(t.TempDir(), empty.Index)
	check(t, err)
	check(t, dir.AppendImage(img))
	return "oci:" + string(dir)
}

// Archive writes an image as `docker save` does, and returns its reference.
func Archive(t testing.TB, img v1.Image) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "image.tar")
	check(t, tarball.WriteToFile(file, name.MustParseReference("app:1"), img))
	return "docker-archive:" + file
}

// Pack packs the container function that the text of a manifest declares.
func Pack(t testing.TB, manifest string) (*perigee.Manifest, *bundle.Archive) {
	t.Helper()
	return PackIn(t, ".", manifest)
}

// PackIn is Pack for a manifest whose paths are relative to dir.
func PackIn(t testing.TB, dir, manifest string) (*perigee.Manifest, *bundle.Archive) {
	t.Helper()
	m, err := bundle.ParseManifest(bundle.ManifestName, []byte(manifest))
	check(t, err)
	archive, err := image.Pack(t.Context(), dir, m, image.Options{CacheDir: t.TempDir()})
	check(t, err)
	return m, archive
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
