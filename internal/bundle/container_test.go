package bundle

import (
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/sys/vfs"
)

const containerManifest = "name = 'shop'\ncontainer.image = 'oci:base'\n"

func TestContainerRefusesKeysThatItWouldIgnore(t *testing.T) {
	for _, line := range []string{
		"wasm = 'a.wasm'", "source = 'a.js'", "files = 'public'", "include = ['a']", "next = 'fn:a'", "args = ['a']", "warm = '/'",
		"isolation = 'request'", "reads = 'local'", "state.a.reads = 'local'", "sql.a.file = 'a.db'", "commands = ['a.js']", "lambda.http = '1.0'",
		"limits.fuel = 1", "limits.cpu = nan", "limits.cpu = -1", "limits.cpu = '1'", "limits.memory = '1MiB'",
		"container.idle = '0s'", "container.startup = '1h'", "container.port = 70000", "container.protocol = 'grpc'",
		"container.add = '../a'", "container.workdir = 'a'", "container.architectures = ['x86']", "container.command = 'a b'",
		"container.add_to = '/a'", "container.files = 'ssd'", "container.disk = '0B'", "container.disk = '1KiB'", "container.scratch = ['a']",
		"environments.staging.container.idle = '0s'",
	} {
		key, _, _ := strings.Cut(line, " ")
		_, err := ParseManifest("f.toml", []byte(containerManifest+line))
		if err == nil || !strings.Contains(err.Error(), "f.toml:3") || !strings.Contains(err.Error(), key) {
			t.Errorf("%s: got %v", line, err)
		}
	}
	for _, line := range []string{"limits.cpu = 1", "environments.staging.container.image = 'oci:a'", "[container]"} {
		_, err := ParseManifest("f.toml", []byte("name = 'a'\nwasm = 'a.wasm'\n"+line))
		if err == nil || !strings.Contains(err.Error(), "[container]") {
			t.Errorf("%s with a module: got %v", line, err)
		}
	}
}

func TestBackgroundWorkerRefusesKeysThatNeedRequests(t *testing.T) {
	const worker = containerManifest + "container.protocol = 'none'\n"
	if _, err := ParseManifest("f.toml", []byte(worker+"private = true")); err != nil {
		t.Fatal(err)
	}
	for _, lines := range []string{"", "private = true\nhealth = '/up'", "private = true\ncontainer.idle = '1m'", "private = true\non = [{cron = '@daily'}]"} {
		if _, err := ParseManifest("f.toml", []byte(worker+lines)); err == nil || !strings.Contains(err.Error(), "takes no requests") {
			t.Errorf("%q: got %v", lines, err)
		}
	}
}

func TestEnvironmentChangesSingleContainerKeys(t *testing.T) {
	top, doc, err := DecodeManifest("f.toml", []byte(containerManifest+"limits.cpu = 2\n[environments.staging]\ncontainer.port = 81\nlimits.cpu = 0.5"))
	if err != nil {
		t.Fatal(err)
	}
	m, err := SelectEnvironment(top, doc, perigee.Environment{Name: "staging"})
	if err != nil || m.Container.Image != "oci:base" || m.Container.Port != 81 || m.Limits.CPU != 0.5 || m.Limits.Memory != perigee.DefaultContainerMemory {
		t.Fatalf("staging is %+v: %v", m, err)
	}
	if top.Container.Port != 0 || top.Limits.CPU != 2 {
		t.Errorf("production became %+v, %+v", top.Container, top.Limits)
	}
	if err := CheckStoredManifest(m); err != nil {
		t.Errorf("its record is refused: %v", err)
	}
}

func TestLargeMemoryAndFileKeysWaitForAllNodes(t *testing.T) {
	for _, line := range []string{"limits.memory = '6GiB'", "container.disk = '1GiB'", "container.files = 'memory'", "container.scratch = ['/a']"} {
		m, err := ParseManifest("f.toml", []byte(containerManifest+line))
		if err != nil {
			t.Fatal(err)
		}
		if err := CheckStoredManifest(m); err != nil {
			t.Errorf("%s: its record is refused: %v", line, err)
		}
	}
}

func TestContainerBundleBelongsToOneFunction(t *testing.T) {
	m := perigee.Manifest{Name: "shop", Container: &perigee.Container{Images: []perigee.Image{{Arch: "amd64"}}}}
	archive, err := PackContainer(&m, map[string]Process{"amd64": {Command: []string{"a"}, Port: 80}}, nil)
	if err == nil {
		archive, err = archive.WithMigrations(map[string][]byte{"db/1.sql": []byte("select 1")})
	}
	if err != nil {
		t.Fatal(err)
	}
	b, err := Read(archive.Open(), Limits{})
	if err != nil || b.Source != nil || b.CheckContainer(&m) != nil {
		t.Fatalf("read %+v: %v", b, err)
	}
	for _, other := range []perigee.Manifest{{Name: "other", Container: m.Container}, {Name: "shop"}} {
		if b.CheckContainer(&other) == nil {
			t.Errorf("%+v may use the bundle", other)
		}
	}
}

// storeAndLayer returns an empty store, and the description of a layer of the function shop.
func storeAndLayer(t testing.TB, content []byte) (*Store, perigee.Layer) {
	s, err := OpenStore(vfs.OS{}, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	key := NewLayerKey()
	key.Write(content)
	return s, perigee.Layer{Digest: digest.Sum(content), Size: perigee.Bytes(len(content)), Proof: LayerProof(digest.FromHash(key), "shop")}
}

func TestStoredLayerNeedsAProofAndIsScrubbed(t *testing.T) {
	s, l := storeAndLayer(t, []byte("layer"))
	if err := errors.Join(s.Layers.Put(t.Context(), l.Digest, 5, strings.NewReader("layer")), s.CheckLayer("shop", l)); err != nil {
		t.Fatal(err)
	}
	guessed := l
	guessed.Proof = LayerProof(l.Digest, "other")
	if !errors.Is(s.CheckLayer("other", l), ErrLayerProof) || !errors.Is(s.CheckLayer("other", guessed), ErrLayerProof) || s.Has(l.Digest) {
		t.Error("the public description of a layer gives access to it")
	}
	if err := os.WriteFile(s.Layers.Path(l.Digest), []byte("LAYER"), 0o600); err != nil {
		t.Fatal(err)
	}
	if damaged, err := s.Scrub(t.Context(), 0); len(damaged) != 1 || !errors.Is(s.CheckLayer("shop", l), ErrNotFound) {
		t.Errorf("the scrub found %v: %v", damaged, err)
	}
}

func FuzzUploadCanFinishAfterAnyInput(f *testing.F) {
	content := bytes.Repeat([]byte("layer"), digest.SliceSize/4)
	_, l := storeAndLayer(f, content)
	from := func(t testing.TB, first int) io.Reader {
		r, err := NewSliceStream(bytes.NewReader(content), l, first)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	whole, _ := io.ReadAll(from(f, 0))
	f.Add(whole)
	f.Add(whole[:len(whole)-1])
	f.Add([]byte("\x00\x00\x00\x00\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, input []byte) {
		s, _ := storeAndLayer(t, content)
		p, err := s.Layers.Partial(l.Digest, int64(l.Size))
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		_ = p.AddStream(t.Context(), bytes.NewReader(input))
		if err := errors.Join(p.AddStream(t.Context(), from(t, p.FirstMissing())), p.Commit(t.Context()), s.CheckLayer("shop", l)); err != nil {
			t.Fatal(err)
		}
	})
}
