package image_test

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"

	"github.com/perigee-edge/perigee/internal/test/imagetest"
)

func (p packed) wantNote(t *testing.T, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(p.Notes, "\n"), text) {
		t.Errorf("the notes %q lack %q", p.Notes, text)
	}
}

func TestFolderObeysDockerIgnore(t *testing.T) {
	a, base := newAuthor(t), imagetest.Layout(t, small(t))
	for _, name := range strings.Fields("dump.sql db/schema.sql docs/a/b docs/c/keep vendor/lib/a dist/a") {
		a.write(name, "text")
	}
	a.write(".dockerignore", "*.sql\ndocs\n!docs/*/keep\n/vendor/\ndist\n.*ignore")
	a.write(".perigeeignore", "!vendor")

	p := a.pack(base, "add = '.'\nadd_to = '/w'")
	const want = "server w/ w/db/ w/db/schema.sql w/docs/ w/docs/c/ w/docs/c/keep w/vendor/ w/vendor/lib/ w/vendor/lib/a"
	if got := strings.Join(slices.Sorted(maps.Keys(p.headers(t))), " "); got != want || p.process(t).Dir != "/w" {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	p.wantNote(t, "dist, docs, dump.sql")
	if got := a.pack(base, "add = 'dist'").Added; len(got) != 1 {
		t.Errorf("a folder that is named explicitly has %v", got)
	}
}

func TestAddedDatabaseIsNamed(t *testing.T) {
	a, base := newAuthor(t), imagetest.Layout(t, small(t))
	a.write("db.sqlite3", "")
	a.write("shop.db", "SQLite format 3\x00")
	a.write("countries.db", "another format")
	if got := a.pack(base, "add = '.'").Volumes; !slices.Equal(got, []string{"/app/db.sqlite3", "/app/shop.db"}) {
		t.Errorf("got the volumes %q", got)
	}
}

func TestHTTPPortIsChosenAmongSeveral(t *testing.T) {
	a := newAuthor(t)
	for ports, want := range map[string]int{"443 80 2019": 80, "80 8080": 8080, "22 4443 9000": 9000, "22 443": 8080} {
		reference := imagetest.Layout(t, imagetest.Configure(t, small(t), func(c *v1.ConfigFile) {
			c.Config.ExposedPorts = map[string]struct{}{}
			for port := range strings.FieldsSeq(ports) {
				c.Config.ExposedPorts[port+"/tcp"] = struct{}{}
			}
		}))
		if got := a.pack(reference, "").process(t).Port; got != want {
			t.Errorf("%s: got %d, want %d", ports, got, want)
		}
	}
}

func TestLambdaImageNeedsAProtocol(t *testing.T) {
	a := newAuthor(t)
	reference := imagetest.Layout(t, imagetest.Configure(t, small(t), func(c *v1.ConfigFile) { c.Config.Entrypoint = []string{"/lambda-entrypoint.sh"} }))
	a.refuses(reference, "", `container.protocol = "lambda"`)
	a.pack(reference, "protocol = 'lambda'")
	a.pack(reference, "entrypoint = ['/server']")
}

func TestIndexGivesTheImageForEveryProcessor(t *testing.T) {
	var index v1.ImageIndex = empty.Index
	for _, variant := range []string{"v4", "", "v2"} {
		img := imagetest.Configure(t, forArch(t, "amd64"), func(c *v1.ConfigFile) { c.Config.WorkingDir = "/" + variant })
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: "amd64", Variant: variant}}})
	}
	if got := newAuthor(t).pack(imagetest.Push(t, index), "").process(t).Dir; got != "/" {
		t.Errorf("got the variant %s", got)
	}
}

func TestCutDownloadIsRepeated(t *testing.T) {
	img := small(t)
	manifest, err := img.Manifest()
	must(t, err)
	var downloads atomic.Int32
	reference := imagetest.PushBehind(t, img, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, manifest.Layers[0].Digest.Hex) && downloads.Add(1) == 1 {
				w.Write([]byte("\x1f\x8b\x08\x00\x00"))
				w.(http.Flusher).Flush()
				panic(http.ErrAbortHandler)
			}
			next.ServeHTTP(w, r)
		})
	})
	if newAuthor(t).pack(reference, "").headers(t)["server"] == nil || downloads.Load() != 2 {
		t.Errorf("%d downloads", downloads.Load())
	}
}
