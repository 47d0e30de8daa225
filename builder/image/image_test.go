package image_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/compression"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/image"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

// author has a project, a cache and a Docker configuration of its own.
type author struct {
	image.Options
	t   *testing.T
	dir string
}

func newAuthor(t *testing.T) *author {
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	writeFile(t, filepath.Join(os.Getenv("DOCKER_CONFIG"), "config.json"), "{}")
	return &author{image.Options{CacheDir: t.TempDir()}, t, t.TempDir()}
}

type packed struct {
	*bundle.Archive
	images []perigee.Image
}

func (a *author) try(reference, keys string) (packed, error) {
	a.t.Helper()
	m, err := bundle.ParseManifest("perigee.toml", fmt.Appendf(nil, "name = 'shop'\n[container]\nimage = %q\n%s", reference, keys))
	must(a.t, err)
	archive, err := image.Pack(a.t.Context(), a.dir, m, a.Options)
	return packed{archive, m.Container.Images}, err
}

func (a *author) pack(reference, keys string) packed {
	a.t.Helper()
	p, err := a.try(reference, keys)
	must(a.t, err)
	return p
}

func (a *author) refuses(reference, keys, want string) {
	a.t.Helper()
	if _, err := a.try(reference, keys); err == nil || !strings.Contains(err.Error(), want) {
		a.t.Errorf("got %v, want an error with %q", err, want)
	}
}

// headers reads the layers of the first image as a node does.
func (p packed) headers(t *testing.T) map[string]*tar.Header {
	t.Helper()
	all := map[string]*tar.Header{}
	for _, l := range p.images[0].Layers {
		f, err := p.OpenLayer(l.Digest)
		must(t, err)
		defer f.Close()
		z, err := gzip.NewReader(f)
		must(t, err)
		plain, err := io.ReadAll(z)
		must(t, err)
		if len(plain) != int(l.Unpacked) {
			t.Errorf("a layer has %d bytes, and declares %d", len(plain), l.Unpacked)
		}
		r := tar.NewReader(bytes.NewReader(plain))
		for h, err := r.Next(); err != io.EOF; h, err = r.Next() {
			must(t, err)
			all[h.Name] = h
		}
	}
	return all
}

func (p packed) process(t *testing.T) bundle.Process {
	t.Helper()
	b, err := bundle.Read(p.Open(), bundle.Limits{})
	must(t, err)
	return b.Processes[p.images[0].Arch]
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, file, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(file), 0o700))
	must(t, os.WriteFile(file, []byte(content), 0o600))
}

func tarOf(t testing.TB, headers ...tar.Header) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		must(t, w.WriteHeader(&h))
		_, err := w.Write(make([]byte, h.Size))
		must(t, err)
	}
	must(t, w.Close())
	return b.Bytes()
}

var server = []string{"/server"}

func small(t *testing.T) v1.Image {
	return imagetest.FromFiles(t, map[string]string{"server": "code"}, server...)
}

func forArch(t *testing.T, arch string) v1.Image {
	return imagetest.Configure(t, small(t), func(c *v1.ConfigFile) { c.Architecture = arch })
}

func multiArch(t *testing.T) string {
	var index v1.ImageIndex = empty.Index
	for _, arch := range []string{"unknown", "s390x", "arm64", "amd64"} {
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: forArch(t, arch), Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}})
	}
	return imagetest.Push(t, index)
}

func TestEverySourceGivesTheSameBundle(t *testing.T) {
	img := small(t)
	saved, err := os.ReadFile(strings.TrimPrefix(imagetest.Archive(t, img), "docker-archive:"))
	must(t, err)
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	z.Write(saved)
	z.Close()
	a := newAuthor(t)
	writeFile(t, filepath.Join(a.dir, "image.tgz"), zipped.String())
	want := a.pack("docker-archive:image.tgz", "")
	for _, reference := range []string{imagetest.Push(t, img), imagetest.Layout(t, img), imagetest.Archive(t, img), imagetest.Archive(t, img) + ":app:1"} {
		if got := newAuthor(t).pack(reference, ""); got.Digest != want.Digest || got.headers(t)["server"] == nil {
			t.Errorf("%s gives %v, want %v", reference, got.images, want.images)
		}
	}
}

func TestLayersBecomeGzipWithoutEmptyOrRepeatedOnes(t *testing.T) {
	plain := static.NewLayer(tarOf(t, tar.Header{Name: "/plain", Size: 5000}), types.OCIUncompressedLayer)
	zstd := imagetest.Layer(t, tarOf(t, tar.Header{Name: "zstd"}), tarball.WithCompression(compression.ZStd), tarball.WithMediaType(types.OCILayerZStd))
	p := newAuthor(t).pack(imagetest.Push(t, imagetest.FromLayers(t, server, plain, zstd, imagetest.Layer(t, tarOf(t)), plain)), "")
	if layers := p.images[0].Layers; len(layers) != 2 || layers[1].Unpacked < 5000 || len(p.headers(t)) != 2 {
		t.Errorf("got the layers %v, want zstd below plain", layers)
	}
}

func TestRegistryGetsDockersCredentials(t *testing.T) {
	a := newAuthor(t)
	reference := imagetest.PushBehind(t, small(t), func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if user, password, _ := r.BasicAuth(); user != "ci" || password != "test" {
				w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			next.ServeHTTP(w, r)
		})
	})
	host, _, _ := strings.Cut(reference, "/")
	a.refuses(reference, "", "docker login "+host)
	writeFile(t, filepath.Join(os.Getenv("DOCKER_CONFIG"), "config.json"), fmt.Sprintf(`{"auths": {%q: {"auth": "Y2k6dGVzdA=="}}}`, host))
	a.pack(reference, "")
	a.refuses(reference+"0", "", "check the name and the tag")
}

func TestCacheSavesDownloadsAndHealsItself(t *testing.T) {
	a, img := newAuthor(t), small(t)
	manifest, err := img.Manifest()
	must(t, err)
	var requests, downloads atomic.Int32
	reference := imagetest.PushBehind(t, img, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			if strings.HasSuffix(r.URL.Path, manifest.Layers[0].Digest.Hex) {
				downloads.Add(1)
			}
			next.ServeHTTP(w, r)
		})
	})
	a.pack(reference, "")
	a.ReuseTag = true
	a.pack(reference, "")
	requests.Store(0)
	a.pack(reference, "")
	if downloads.Load() != 1 || requests.Load() != 0 {
		t.Errorf("%d downloads, and %d requests for a reused tag", downloads.Load(), requests.Load())
	}
	files, _ := filepath.Glob(filepath.Join(a.CacheDir, "*.tar.gz"))
	writeFile(t, files[0], "damaged")
	if a.pack(reference, "").headers(t)["server"] == nil || downloads.Load() != 2 {
		t.Errorf("the damaged layer was not downloaded again")
	}
}

func TestArchitecturesFollowTheNodes(t *testing.T) {
	a, both := newAuthor(t), multiArch(t)
	a.Nodes = []perigee.ContainerSupport{{Arch: "arm64"}, {Arch: "amd64"}, {Arch: "arm64"}}
	if got := a.pack(both, "").images; len(got) != 2 {
		t.Errorf("mixed nodes get %v", got)
	}
	if got := a.pack(both, `architectures = ["arm64"]`).images; len(got) != 1 || got[0].Arch != "arm64" {
		t.Errorf("the key selects %v", got)
	}
	arm := imagetest.Archive(t, forArch(t, "arm64"))
	a.refuses(arm, `architectures = ["amd64"]`, "container.architectures lists amd64")
	a.Nodes = a.Nodes[1:2]
	a.refuses(arm, "", "it is for linux/arm64, but the nodes need linux/amd64: build it with --platform linux/amd64")
}

func TestUnsafeAndOversizedLayersAreRefused(t *testing.T) {
	a := newAuthor(t)
	a.Nodes = []perigee.ContainerSupport{{Arch: "amd64", MaxImage: perigee.MiB}, {Arch: "arm64", MaxImage: perigee.KiB}}
	for want, archive := range map[string][]byte{
		`"a/../../x" leaves`:          tarOf(t, tar.Header{Name: "a/../../x"}),
		`"/../x" leaves`:              tarOf(t, tar.Header{Name: "/../x"}),
		`"../y" leaves`:               tarOf(t, tar.Header{Name: "x", Typeflag: tar.TypeLink, Linkname: "../y"}),
		`the symbolic link "up"`:      tarOf(t, tar.Header{Name: "./up", Typeflag: tar.TypeSymlink, Linkname: ".."}, tar.Header{Name: "up/a/x"}),
		"unpacks to more than 1MiB":   tarOf(t, tar.Header{Name: "x", Size: 2 << 20}),
		"containers.max_image":        make([]byte, 2<<20),
		"layer 1 of 1: it is damaged": bytes.Repeat([]byte("text"), 500),
	} {
		a.refuses(imagetest.Layout(t, imagetest.FromLayers(t, server, imagetest.Layer(t, archive))), "", want)
	}
	if left, _ := os.ReadDir(a.CacheDir); len(left) > 0 {
		t.Errorf("the cache keeps %v", left)
	}
}

func TestDamagedSourcesAreRefused(t *testing.T) {
	a, img := newAuthor(t), small(t)
	manifest, err := img.Manifest()
	must(t, err)
	reference := imagetest.Layout(t, img)
	blob := filepath.Join(strings.TrimPrefix(reference, "oci:"), "blobs/sha256", manifest.Layers[0].Digest.Hex)
	must(t, os.Truncate(blob, 40))
	a.refuses(reference, "", "damaged or incomplete")
	writeFile(t, blob, string(tarOf(t, tar.Header{Name: "other"})))
	a.refuses(reference, "", "the image expects sha256:")
	a.refuses("docker-archive:"+blob, "", "output of `docker save`")
	a.refuses("oci:"+blob, "", "OCI layout")
	a.refuses("oci:missing", "", "create it first")
}

func TestLayoutWithSeveralImagesNeedsATag(t *testing.T) {
	a := newAuthor(t)
	dir, err := layout.Write(filepath.Join(a.dir, "images"), empty.Index)
	must(t, err)
	for _, tag := range []string{"one", "two"} {
		img := imagetest.FromFiles(t, map[string]string{tag: ""}, server...)
		must(t, dir.AppendImage(img, layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": tag})))
	}
	a.refuses("oci:images", "", `["one" "two"]`)
	if a.pack("oci:images:two", "").headers(t)["two"] == nil {
		t.Error("the tag selected the wrong image")
	}
}

func TestManifestOverridesTheImageLikeDockerRun(t *testing.T) {
	a := newAuthor(t)
	reference := imagetest.Layout(t, imagetest.Configure(t, small(t), func(c *v1.ConfigFile) {
		c.Config.Entrypoint, c.Config.WorkingDir = []string{"init"}, "/srv"
		c.Config.ExposedPorts = map[string]struct{}{"3000/tcp": {}, "53/udp": {}}
	}))
	entrypoint := []string{"init"}
	for keys, want := range map[string]bundle.Process{
		"":                                   {Entrypoint: entrypoint, Command: server, Dir: "/srv", Port: 3000},
		"command = ['a']\nport = 80":         {Entrypoint: entrypoint, Command: []string{"a"}, Dir: "/srv", Port: 80},
		"entrypoint = ['b']\nworkdir = '/w'": {Entrypoint: []string{"b"}, Dir: "/w", Port: 3000},
		"entrypoint = []\ncommand = ['a']":   {Command: []string{"a"}, Dir: "/srv", Port: 3000},
		"command = []\n[env]\nPORT = '81'":   {Entrypoint: entrypoint, Dir: "/srv", Port: 81},
	} {
		if got := a.pack(reference, keys).process(t); !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, want %+v", keys, got, want)
		}
	}
	a.refuses(reference, "entrypoint = []", "set container.command")
	a.refuses(reference, "port = 80\n[env]\nPORT = '81'", "env.PORT")
}
