package node_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/devcluster"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Both nodes must run the program on the revision's engine with the manifest's environment, serve its static files
// first, and keep the engine for use after an upgrade.
func TestJavaScriptFunctionRunsOnEngineVersionNamedInItsRevision(t *testing.T) {
	need.Long(t)
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "fra"}, CodeDir: enginetest.CodeDir(t)})
	m := bundle.DefaultManifest()
	m.Name, m.Source, m.Wasm, m.Engine, m.Files = "js", "app.ts", "app.ts", engine.JavaScript.Digest, "public"
	m.Env = map[string]string{"WHO": "you"}
	archive, err := bundle.PackSource("testdata/source", &m, map[string][]byte{
		"source.js": []byte("import env from './env.js'; addEventListener('fetch', (e) => e.respondWith(new Response('hello ' + env.WHO)))"),
	})
	if err != nil {
		t.Fatal(err)
	}
	if archive.Size > 10<<10 {
		t.Errorf("%d bytes are sent", archive.Size)
	}
	deploy(t, f, function{&m, archive})
	for _, member := range f.Members() {
		for path, want := range map[string]string{"/": "hello you", "/page.txt": "a file\n", "/none.txt": "hello you"} {
			resp, err := f.Client(member).Get("https://js.localhost" + path)
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || resp.StatusCode != http.StatusOK || string(b) != want {
				t.Errorf("%s: %s %q, %v; want %q", path, resp.Status, b, err, want)
			}
		}
	}
	eventually(t, time.Minute, "the engine is kept, and in a backup", func() error {
		backup, err := f.Operator().Backup(t.Context())
		if err != nil {
			return err
		}
		defer backup.Close()
		if n, err := io.Copy(io.Discard, backup); err != nil || n < int64(engine.JavaScript.Size) {
			return fmt.Errorf("the backup has %d bytes: %v", n, err)
		}
		return nil
	})
	status, err := f.Operator().Status(t.Context())
	if err != nil || strings.Contains(fmt.Sprint(status.Problems), "engine") {
		t.Errorf("%+v, %v", status.Problems, err)
	}
}

// No node has the engine, so the deploy uploads it. Nodes then fetch it from each other, including one that joins
// later.
func TestDeployUploadsLanguageEngineThatNoNodeHasAndNodesShareIt(t *testing.T) {
	need.Long(t)
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "fra"}, CodeDir: enginetest.CodeDir(t)})
	other, err := engine.JavaScript.Component()
	if err != nil {
		t.Fatal(err)
	}
	other = append(other, 0, 6, 5, 'o', 't', 'h', 'e', 'r') // a custom section changes the digest but not the code, which is already compiled
	m := bundle.DefaultManifest()
	m.Name, m.Source, m.Wasm, m.Engine = "js", "app.ts", "app.ts", digest.Sum(other)
	m.Placement = perigee.Policy{Warm: map[string]int{"fra": 3}, OnUnsatisfiable: perigee.OnDegrade}
	archive, err := bundle.PackSource(t.TempDir(), &m, map[string][]byte{
		"source.js": []byte("addEventListener('fetch', (e) => e.respondWith(new Response('hello')))"),
	})
	if err != nil {
		t.Fatal(err)
	}
	deploy := func(opt admin.DeployOptions) (admin.Deployed, error) {
		body := archive.Open()
		defer body.Close()
		return f.Operator().DeployWith(t.Context(), opt, &m, archive.Digest, perigee.Bytes(archive.Size), body, nil)
	}
	if _, err := deploy(admin.DeployOptions{}); err == nil || !strings.Contains(err.Error(), "no running node has") {
		t.Fatalf("without the engine: %v", err)
	}
	wrong := func() ([]byte, error) { return other[:len(other)-1], nil }
	if _, err := deploy(admin.DeployOptions{Engine: wrong}); err == nil || !strings.Contains(err.Error(), "upload the language engine") {
		t.Fatalf("with another: %v", err)
	}
	d, err := deploy(admin.DeployOptions{Engine: func() ([]byte, error) { return other, nil }})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Join(t.Context(), "fra"); err != nil {
		t.Fatal(err)
	}
	eventually(t, 5*time.Minute, "warm on three nodes", func() error {
		s, _, err := f.Operator().Function(t.Context(), "js")
		if err == nil && (s.Live.ID != d.Revision || len(s.Replicas) != 3 || !s.Ready()) {
			err = fmt.Errorf("%s on %+v", s.Live.ID, s.Replicas)
		}
		return err
	})
}

// TestDeployReportsStartupWarningWhicheverNodeLoadsFunction covers deploys with and without a probe, whose first replica is the
// receiving node or another one.
func TestDeployReportsStartupWarningWhicheverNodeLoadsFunction(t *testing.T) {
	t.Parallel()
	f := clusterWith(t, devcluster.Config{Regions: []perigee.Region{"fra", "syd"}, CodeDir: enginetest.CodeDir(t)})
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "app.js"), []byte("let id; export default () => new Response(id ??= Math.random())"), 0o600); err != nil {
		t.Fatal(err)
	}
	program, err := source.Bundle(dir, "app.js", source.Options{Warm: []string{"/"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, region, rollout string }{
		{"probed", "fra", ""},
		{"local", "fra", placement.RolloutAll},
		{"remote", "syd", placement.RolloutAll},
	} {
		m := bundle.DefaultManifest()
		m.Name, m.Source, m.Wasm, m.Engine = tt.name, "app.js", "app.js", engine.JavaScript.Digest
		m.Placement = perigee.Policy{Pin: []string{tt.region}}
		archive, err := bundle.PackSource(dir, &m, program.Files)
		if err != nil {
			t.Fatal(err)
		}
		body, details := archive.Open(), ""
		_, err = f.Operator().DeployWith(t.Context(), admin.DeployOptions{Rollout: tt.rollout}, &m, archive.Digest, perigee.Bytes(archive.Size), body, func(e admin.DeployEvent) {
			if e.Step == admin.StepAnswered {
				details += e.Detail
			}
		})
		body.Close()
		if err != nil || strings.Count(details, "warning: the setting warm is ignored") != 1 {
			t.Errorf("%s: got %q, %v; want one warning", tt.name, details, err)
		}
	}
}
