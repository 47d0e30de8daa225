package runtime_test

import (
	"strings"
	"testing"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/lang/engine/enginetest"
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
