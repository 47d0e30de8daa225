package runtime_test

import (
	"context"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// Each program hands out its top-level value in pieces, as a library does with its pool, and fails after the second.
const (
	pooledBytesScript = `
		import { readFileSync, writeFileSync } from 'node:fs';
		writeFileSync('/tmp/pool', crypto.randomUUID().replaceAll('-', ''));
		let used = 0;
		export default () => {
			while (used === 24);
			return new Response(used + ' ' + readFileSync('/tmp/pool', 'utf8').slice(used, used += 12));
		}`
	pooledNumbersScript = `
		const pool = [Math.random(), Math.random()];
		let used = 0;
		export default () => {
			while (used === 2);
			return new Response(12 * used + ' ' + pool[used++]);
		}`
	pooledBytesPython = `
import os
pool, used = os.urandom(12).hex(), 0
async def app(scope, receive, send):
    global used
    if scope['type'] != 'http':
        return
    if used == 24:
        os._exit(1)
    used += 12
    await send({'type': 'http.response.start', 'status': 200, 'headers': []})
    await send({'type': 'http.response.body', 'body': f'{used - 12} {pool[used - 12:used]}'.encode()})
`
)

func TestLongLivedInstancesDrawTheirOwnRandomValues(t *testing.T) {
	for _, tt := range []struct{ name, file, code string }{
		{"bytes", "app.js", pooledBytesScript},
		{"numbers", "app.js", pooledNumbersScript},
		{"Python", "app.py", pooledBytesPython},
	} {
		for isolation, key := range map[string]string{"shared": "", "single": "key"} {
			t.Run(tt.name+" "+isolation, func(t *testing.T) {
				if tt.file == "app.py" {
					enginetest.Python(t)
				}
				f := newResidentFixture(t, 0)
				spec := programSpec(t, tt.file, tt.code, source.Options{Single: key != "", Shared: key == ""}, nil)
				spec.Isolation, spec.Limits.Fuel = isolation, 200e6
				f.loadSpec("f", spec)

				seen, instances := map[string]bool{}, 0
				for range 9 {
					w, _, err := f.invoke(t.Context(), "f", key, get("/"))
					if err != nil {
						continue
					}
					got := w.Body.String()
					if seen[got] {
						t.Errorf("two requests got %q", got)
					}
					seen[got] = true
					if strings.HasPrefix(got, "0 ") {
						instances++
					}
				}
				if instances < 2 || instances == len(seen) {
					t.Errorf("got %v, want several instances that each serve several requests", seen)
				}
			})
		}
	}
}

func TestObjectsDrawTheirOwnRandomBytes(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadRooms(`
		const id = crypto.randomUUID();
		export class Room { fetch() { return new Response(id) } }
		export default { fetch: () => new Response(id) };`)

	seen := map[string]bool{}
	for _, name := range []string{"a", "b", "c"} {
		r := f.startRoom(name, nil)
		_, replies := r.send("id")
		select {
		case reply := <-replies:
			seen[string(reply.Data)] = true
		case <-r.running.Done():
			t.Fatalf("%s has ended", name)
		}
	}
	if len(seen) != 3 {
		t.Errorf("three objects answered %v", seen)
	}
}

func TestOnlyUUIDsAndProbesOfPythonPackagesAreAccepted(t *testing.T) {
	e := enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for value, shared := range map[string]bool{"uuid.uuid4()": false, "os.urandom(1)": false, "os.urandom(16)": true, "secrets.choice('ab')": true} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{
			"app.py":      {Data: []byte("import keys\ndef handler(request): return ''")},
			"lib/keys.py": {Data: []byte("import os, secrets, uuid\nkey = " + value)},
		}); err != nil {
			t.Fatal(err)
		}
		p, err := source.Bundle(dir, "app.py", source.Options{})
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Reload(t.Context(), "py", runtime.Spec{Function: "py", Program: &runtime.Program{
			Engine:    e.Digest,
			Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files:     engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
		}}); err != nil {
			t.Fatal(err)
		}

		if module, got := r.SharedRandomness()["py"]; got != shared {
			t.Errorf("%s: reported = %v for %q", value, got, module)
		}
	}
}

func TestPrivateValuesOfKnownPythonPackagesAreAccepted(t *testing.T) {
	e := enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for module, shared := range map[string]bool{"rich.style": false, "openai.lib.bedrock": false, "rich.other": true} {
		for _, code := range []string{"from random import getrandbits\nkey = getrandbits(24)", "import os\nkey = os.urandom(32)"} {
			dir := t.TempDir()
			if err := os.CopyFS(dir, fstest.MapFS{
				"app.py": {Data: []byte("import " + module + "\ndef handler(request): return ''")},
				"lib/" + strings.ReplaceAll(module, ".", "/") + ".py": {Data: []byte(code)},
			}); err != nil {
				t.Fatal(err)
			}
			p, err := source.Bundle(dir, "app.py", source.Options{})
			if err != nil {
				t.Fatal(err)
			}
			if err := r.Reload(t.Context(), "py", runtime.Spec{Function: "py", Program: &runtime.Program{
				Engine:    e.Digest,
				Component: func(context.Context) ([]byte, error) { return e.Component() },
				Files:     engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
			}}); err != nil {
				t.Fatal(err)
			}
			if _, got := r.SharedRandomness()["py"]; got != shared {
				t.Errorf("%s with %q: reported = %v", module, code, got)
			}
		}
	}
}
