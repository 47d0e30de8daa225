package runtime_test

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
)

// visitScript reports what earlier visitors have left in the instance, followed by random values. It then leaves its own traces.
const visitScript = `
import { existsSync, writeFileSync } from 'node:fs';
const heap = [];
function visit() {
  const traces = [heap.length, globalThis.visited, Array.prototype.visited, existsSync('/tmp/visited')];
  heap.push(new Uint8Array(4 << 20).fill(1));
  globalThis.visited = Array.prototype.visited = true;
  writeFileSync('/tmp/visited', 'yes');
  return [traces, Math.random(), crypto.randomUUID(), crypto.getRandomValues(new Uint32Array(2))].join(' ');
}
export class Room { fetch() { return new Response(null, { headers: { report: visit() } }) } }
export default { fetch(request) {
  if (request.headers.get('upgrade') !== 'websocket') return new Response(visit());
  const [client, server] = Object.values(new WebSocketPair());
  server.accept();
  server.onmessage = () => { for (;;); };
  server.send(visit());
  return new Response(null, { status: 101, webSocket: client });
} };`

// visits holds the random values of visitScript.
type visits map[string]bool

func (seen visits) expectFirst(t *testing.T, report string) {
	t.Helper()
	words := strings.Fields(report)
	if len(words) != 4 || words[0] != "0,,,false" {
		t.Fatalf("got %q, want no trace of an earlier visitor", report)
	}

	for _, value := range words[1:] {
		if seen[value] {
			t.Errorf("two visitors have drawn %s", value)
		}
		seen[value] = true
	}
}

// request returns the response to an ordinary request, and whether it has found a used instance.
func (f *residentFixture) request(id perigee.RevisionID) (body, start string) {
	f.Helper()
	w := httptest.NewRecorder()
	usage, err := f.runtime.Invoke(f.Context(), id, w, get("/"), nil)
	if err != nil {
		f.Fatal(err)
	}
	return w.Body.String(), usage.Start
}

func TestSocketsReuseAnInstanceAndShareNothing(t *testing.T) {
	f, seen := newResidentFixture(t, 0), visits{}
	f.loadSpec("f", programSpec(t, "app.js", visitScript, source.Options{}, nil))
	hasEnded := func() bool { return f.instances.Load() == 0 }

	for range 3 {
		s := f.mustDial("f", "")
		seen.expectFirst(t, <-s.replies)
		s.conn.Close()
		poll.Until(t, "the instance to end with its socket", hasEnded)
	}

	body, start := f.request("f")
	seen.expectFirst(t, body)
	if start != laterStart() {
		t.Errorf("the request after the sockets has the start %q, want %q", start, laterStart())
	}
}

func TestInstanceOfASocketIsDiscardedIfItFailsOrIsShared(t *testing.T) {
	for _, isolation := range []string{"", "shared"} {
		f, seen := newResidentFixture(t, 0), visits{}
		spec := programSpec(t, "app.js", visitScript, source.Options{Shared: isolation != ""}, nil)
		spec.Isolation, spec.Limits.Fuel = isolation, 200e6
		f.loadSpec("f", spec)

		s := f.mustDial("f", "")
		seen.expectFirst(t, <-s.replies)
		if isolation == "" {
			s.expect("spin", "closed 1011")
		}
		s.conn.Close()
		poll.Until(t, "the instance to end", func() bool { return f.instances.Load() == 0 })

		body, start := f.request("f")
		seen.expectFirst(t, body)
		if start != runtime.StartImage {
			t.Errorf("isolation %q: the next request has the start %q", isolation, start)
		}
	}
}

// visitRoom returns the header "report" of a new object's response, and then lets the object sleep.
func (f *residentFixture) visitRoom(name string) (report string) {
	f.Helper()
	r := f.startRoom(name, nil)
	_, replies := r.send("visit")
	select {
	case reply := <-replies:
		_, report, _ = strings.Cut(string(reply.Data), `"report","`)
		report, _, _ = strings.Cut(report, `"`)
	case <-r.running.Done():
		f.Fatalf("%s has ended", name)
	}

	poll.Until(f, name+" to sleep", func() bool { return f.runtime.DropIdleResident() || r.running.Err() != nil })
	<-r.running.Done()
	return report
}

func TestObjectsReuseAnInstanceAndShareNothing(t *testing.T) {
	f, seen := newResidentFixture(t, 0), visits{}
	f.loadRooms(visitScript)
	before := f.runtime.ModuleBytes("rooms")
	for _, name := range []string{"a", "b", "c"} {
		seen.expectFirst(t, f.visitRoom(name))
	}
	if bytes := f.runtime.ModuleBytes("rooms") - before; bytes > 1<<20 {
		t.Errorf("the unused instance holds %d bytes, for which the next object would be charged", bytes)
	}

	body, start := f.request("rooms")
	seen.expectFirst(t, body)
	if start != laterStart() {
		t.Errorf("the request after the objects has the start %q, want %q", start, laterStart())
	}
}

func TestRandomBytesOfAnObjectsTopLevelReachNobodyElse(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadRooms(`
		const id = crypto.randomUUID();
		export class Room { fetch() { return new Response(null, { headers: { report: id } }) } }
		export default { fetch: () => new Response(id) };`)

	ofImage, _ := f.request("rooms") // its instance is then ready for reuse
	seen := map[string]bool{"": true, ofImage: true}
	for _, name := range []string{"a", "b", "c"} {
		id := f.visitRoom(name)
		if seen[id] {
			t.Errorf("%s has got %q again", name, id)
		}
		seen[id] = true

		if got, _ := f.request("rooms"); got != ofImage {
			t.Errorf("a request after %s has got %q, want %q", name, got, ofImage)
		}
	}
}
