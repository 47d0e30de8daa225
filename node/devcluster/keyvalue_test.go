package devcluster_test

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// A Rust component calls every function of wasi:keyvalue on the buckets of its manifest.
func TestComponentReadsAndWritesBucketsThroughWASIKeyValue(t *testing.T) {
	t.Parallel()
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra"}})
	wasm, err := os.ReadFile("testdata/keyvalue.wasm")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	manifest := "name = \"keyvalue\"\nwasm = \"keyvalue.wasm\"\n[state.cart]\n"
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "keyvalue.wasm"), wasm, 0o600),
		os.WriteFile(filepath.Join(dir, bundle.ManifestName), []byte(manifest), 0o600)); err != nil {
		t.Fatal(err)
	}
	m, err := bundle.LoadManifest(dir)
	if err != nil {
		t.Fatal(err)
	}
	archive, err := bundle.Pack(dir, m)
	if err != nil {
		t.Fatal(err)
	}
	deploy(t, f, m, archive)
	client := f.Client(f.Members()[0])
	defer client.CloseIdleConnections()
	resp, err := client.Get("https://keyvalue.localhost/")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %q, %v", resp.Status, body, err)
	}
	got := strings.Split(strings.TrimSpace(string(body)), "\n")
	for i, want := range []string{
		`open Some(Error::NoSuchStore) Some(Error::NoSuchStore)`,
		`get None`,
		`get Some([49]) Some([])`,
		`exists true false`,
		`keys KeyResponse { keys: ["a", "Grüße / *?x=%zz"], cursor: None } Some(Error::Other("invalid cursor \"x\": use the value of next from the previous page"))`,
		`empty Some(Error::Other("the key is empty"))`,
		`increment 5 -2 Some(Error::Other("the value of \"Grüße / *?x=%zz\" is not an integer: nothing was added"))`,
		`swap Some([50]) true`,
		`new true Some([52])`,
		`many true None`,
		`left ["Grüße / *?x=%zz", "a", "b"]`,
	} {
		if i >= len(got) || got[i] != want {
			t.Fatalf("line %d is not %s:\n%s", i+1, want, body)
		}
	}
}

// TestDeployHealthCheckCanUseNewlyDeclaredBucket deploys a component whose health check fails unless it can use its
// bucket through Spin's variant of wasi:keyvalue.
func TestDeployHealthCheckCanUseNewlyDeclaredBucket(t *testing.T) {
	need.LongOrRace(t)
	t.Parallel()
	f := startWith(t, devcluster.Config{NoLatency: true, Regions: []perigee.Region{"fra", "ams"}})
	wasm, err := os.ReadFile("testdata/spin.wasm")
	if err != nil {
		t.Fatal(err)
	}
	spin := string(wasm)
	for i, step := range []struct {
		name, manifest, module string
		ok                     bool
	}{
		{"first", "[state.b]", spin, true},
		{"stateless", "", string(wasmtest.Answer("ok")), true},
		{"stateless", "[state.b]", spin, true},
		{"moved", "placement = {pin = ['ams']}\n[state.a]", string(wasmtest.Answer("ok")), true},
		{"moved", "placement = {pin = ['fra', 'ams']}\n[state.b]", spin, true},
		{"retried", "placement = {pin = ['ams']}\n[state.misspelt]", spin, false},
		{"retried", "[state.b]", spin, true},
	} {
		manifest := "name = '" + step.name + "'\nwasm = 'f.wasm'\nhealth = '/'\n" + step.manifest
		if err := f.Deploy(t.Context(), manifest, step.module); (err == nil) != step.ok {
			t.Fatalf("step %d, %s: %v", i, step.name, err)
		}
	}
}
