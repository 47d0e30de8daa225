package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/bundle"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/runtime/wasm/wasmbin/wasmtest"
)

// packSite packs a guest that passes every request on to its files. The front page loads one script, and only ok.js exists.
func packSite(t *testing.T, name, script, keys, redirects string) function {
	t.Helper()
	var guest wasmtest.Module
	guest.Memory(1, 0)
	guest.Export("handle_request", 0, guest.Func(":I", 0, wasmtest.Const64(1)))
	guest.Export("handle_response", 0, guest.Func("ii:", 0))

	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "public"), 0o755); err != nil {
		t.Fatal(err)
	}
	for file, content := range map[string]string{
		"perigee.toml":            "name = '" + name + "'\nwasm = 'a.wasm'\nfiles = 'public'\n" + keys,
		"a.wasm":                  string(guest.Bytes()),
		"public/index.html":       "<script src=" + script + "></script>",
		"public/maintenance.html": "<link rel=stylesheet href=/site.css><script src=/ok.js></script>Back soon",
		"public/ok.js":            "start()",
		"public/_redirects":       redirects,
	} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	m, err := bundle.LoadManifest(dir)
	if err != nil {
		t.Fatal(err)
	}
	archive, err := bundle.Pack(dir, m)
	if err != nil {
		t.Fatal(err)
	}
	return function{m, archive}
}

func TestDeployChecksFrontPage(t *testing.T) {
	t.Parallel()
	f := cluster(t, "fra")
	const (
		loop        = "/ /?again 302"
		belowPrefix = "[[route]]\nhost = 'shop.localhost'\npath = '/blog'\nstrip_prefix = true\n"
		oldPath     = "[[route]]\n[[route]]\npath = '/old'\nredirect = '/'\n"
	)

	// Each step replaces the last accepted revision of its function.
	for _, c := range []struct {
		step, function, script   string
		keys, redirects, rollout string
		refusal, warning         string
	}{
		{step: "a first deploy", script: "app-1.js", warning: "https://shop.localhost/app-1.js is missing"},
		{step: "the same fault", script: "app-2.js", warning: "the serving revision has the same fault"},
		{step: "another fault", script: "cart.js", refusal: "https://shop.localhost/cart.js is missing (status 404)"},
		{step: "a fix", script: "ok.js"},

		{step: "a loop", script: "ok.js", redirects: loop, refusal: "https://shop.localhost/ redirects in a loop"},
		{step: "a fallback", script: "a.js", redirects: "/* /index.html 200", refusal: "the response is an HTML page"},
		{step: "a forced fallback", script: "ok.js", redirects: "/* /index.html 200!", refusal: "the response is an HTML page"},
		{step: "a replaced script", script: "ok.js", redirects: "/ok.js /maintenance.html 200!", refusal: "the response is an HTML page"},
		{step: "the manual's maintenance page", script: "ok.js", redirects: "/*    /maintenance.html    200!"},
		{step: "a CDN's script", script: "/cdn-cgi/zaraz/i.js", warning: "unless a CDN in front of the cluster serves that path"},
		{step: "health at the front page", script: "a.js", keys: "health = '/'", refusal: "a.js is missing"},
		{step: "a new host", script: "//new.example/a.js", keys: "[[route]]\n[[route]]\nhost = 'new.example'", refusal: "https://new.example/a.js"},
		{step: "a route's redirect", script: "/old/ok.js", keys: oldPath},

		{step: "health elsewhere", script: "b.js", keys: "health = '/ok.js'", warning: "b.js is missing"},
		{step: "no stages", script: "d.js", rollout: placement.RolloutAll, warning: "d.js is missing"},
		{step: "a wildcard", script: "e.js", keys: "[[route]]\nhost = '*.tenants.example'", warning: "e.js is missing"},
		{step: "a private function", script: "f.js", keys: "private = true"},

		{step: "a forced loop", script: "ok.js", redirects: loop, rollout: placement.RolloutAll, warning: "redirects in a loop"},
		{step: "the end of an outage", script: "g.js", warning: "could not be checked"},

		{step: "a stripped prefix", function: "blog", script: "ok.js", keys: belowPrefix},
		{step: "a fault below a prefix", function: "blog", script: "h.js", keys: belowPrefix, refusal: "https://shop.localhost/blog/h.js"},
		{step: "a script outside the prefix", function: "blog", script: "/h.js", keys: belowPrefix},
		{step: "another function's script", script: "/blog/ok.js"},
	} {
		if c.function == "" {
			c.function = "shop"
		}
		fn := packSite(t, c.function, c.script, c.keys, c.redirects)
		body := fn.Open()
		var warning string
		d, err := f.Operator().DeployWith(t.Context(), admin.DeployOptions{Rollout: c.rollout}, fn.Manifest, fn.Digest, perigee.Bytes(fn.Size), body, func(e admin.DeployEvent) {
			if e.Step == admin.StepAnswered {
				_, warning, _ = strings.Cut(e.Detail, "warning: ")
			}
		})
		body.Close()

		if c.refusal != "" {
			if err == nil || !strings.Contains(err.Error(), c.refusal) || !strings.Contains(err.Error(), "nothing was changed") {
				t.Fatalf("%s: %v, want a refusal with %q", c.step, err, c.refusal)
			}
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", c.step, err)
		}

		// The first deploy and one without stages wait only briefly, so a loaded machine may lose their warning.
		mayBeLate := warning == "" && (c.rollout != "" || c.step == "a first deploy")
		if isWrong := !strings.Contains(warning, c.warning) || (warning != "" && c.warning == ""); isWrong && !mayBeLate {
			t.Errorf("%s: the warning is %q, want %q", c.step, warning, c.warning)
		}
		warm(t, f, c.function, d.Revision)
	}
}
