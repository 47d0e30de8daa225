package project

import (
	"archive/tar"
	"io"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// programOf returns the program in the bundle of a project.
func programOf(t *testing.T, project files) fstest.MapFS {
	p, err := Load(project.write(t), Options{})
	if err != nil {
		t.Fatal(err)
	}
	archive, err := p.Pack(nil)
	if err != nil {
		t.Fatal(err)
	}

	program, r := fstest.MapFS{}, tar.NewReader(archive.Open())
	for h, err := r.Next(); err == nil; h, err = r.Next() {
		content, _ := io.ReadAll(r) // the archive is in memory
		program[strings.TrimPrefix(h.Name, "app/")] = &fstest.MapFile{Data: content}
	}
	return program
}

func TestOnlyWranglerProjectsLimitTheirTimers(t *testing.T) {
	const script = `import { env } from 'cloudflare:workers'; import { AsyncLocalStorage } from 'node:async_hooks';
	export default { fetch: () => new AsyncLocalStorage().run(1, () => new Response(env.A)) }`
	for _, tt := range []struct {
		isWorker bool
		key      string
		want     bool
	}{
		{true, "", true},
		{true, "wrangler.late_calls = true", false},
		{false, "source = 'index.js'", false},
	} {
		project := files{"perigee.toml": "name = 'app'\nruntime = 'v8'\n" + tt.key, "index.js": script}
		if tt.isWorker {
			project["wrangler.json"] = `{"main": "index.js", "compatibility_date": "2026-04-01"}`
		}
		program := programOf(t, project)
		if got := engine.LimitsTimers(program); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}

		program[engine.V8SettingsFile].Data = []byte(`{"joins_sockets": true}`)
		if got := engine.LimitsTimers(program); got != tt.isWorker {
			t.Errorf("%+v: got %t without the setting, as in the bundles of 0.8 and 0.9", tt, got)
		}

		program[engine.V8SettingsFile].Data = []byte("{}")
		if !engine.LimitsTimers(program) {
			t.Errorf("%+v: a bundle of 0.7 does not limit its timers", tt)
		}
	}
}
