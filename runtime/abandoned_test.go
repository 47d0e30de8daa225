package runtime_test

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/host/mailbox"
)

// checkAbandonedResponses needs a guest that answers /stream/KIND/NAME with whether it could read a piece of the response
// with that name. The first use of a name fetches /KIND, and the kind "rest" reads to the end.
func checkAbandonedResponses(t *testing.T, spec runtime.Spec) {
	f := newResidentFixture(t, 0)
	spec.Isolation = "single"
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		body := io.Reader(rand.NewChaCha8([32]byte{}))
		if r.URL.Path == "/short" {
			body = io.LimitReader(body, 10_000)
		}
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: -1, Body: io.NopCloser(body)}, nil
	})
	f.loadSpec("a", spec)

	f.expect("a", "key", "/stream/short/resumed", "true")
	for i := range 100 {
		f.expect("a", "key", fmt.Sprint("/stream/short/dropped", i), "true")
	}
	f.expect("a", "key", "/stream/rest/resumed", "true")
	for len(f.lines) > 0 {
		t.Log((<-f.lines).Text)
	}

	for i := range 100 {
		f.expect("a", "key", "/stream/endless/used", "true")
		f.expect("a", "key", fmt.Sprint("/stream/endless/", i), "true")
	}
	f.awaitLine("unused responses to make room")
	f.expect("a", "key", "/stream/rest/0", "false")
}

func TestJavaScriptInstanceReclaimsAbandonedResponses(t *testing.T) {
	need.Long(t)
	checkAbandonedResponses(t, javaScriptSpec(t, `
const readers = {};
export default async (request) => {
  const [kind, name] = request.url.split('/').slice(-2);
  const reader = readers[name] ??= (await fetch('http://origin/' + kind)).body.getReader();
  try {
    while (!(await reader.read()).done && kind === 'rest');
    return new Response('true');
  } catch {
    return new Response('false');
  }
}`, source.Options{Single: true}))
}

func TestGoInstanceReclaimsAbandonedResponses(t *testing.T) {
	need.Long(t)
	wasm := build(t, filepath.Join("testdata", "caller"))
	checkAbandonedResponses(t, runtime.Spec{Function: "go", Digest: digest.Sum(wasm), Wasm: wasm, Env: map[string]string{"NO_MIDDLEWARE": "1"}})
}

func TestPythonInstanceReclaimsAbandonedResponses(t *testing.T) {
	need.Long(t)
	checkAbandonedResponses(t, programSpec(t, "app.py", `import gc
from http.client import IncompleteRead
from urllib.error import URLError
from urllib.request import urlopen

from _perigee import outbound

responses = {}
clock = 0
outbound.monotonic = lambda: clock

def fetch(url):
    global clock
    try:
        return urlopen(url)
    except URLError:
        clock += 5
        return urlopen(url)

async def app(scope, receive, send):
    if scope['type'] != 'http':
        return
    gc.disable()
    kind, name = scope['path'].split('/')[-2:]
    response = responses.get(name) or fetch('http://origin/' + kind)
    response.cycle = response
    if not name.startswith('dropped'):
        responses[name] = response
    try:
        response.read({'rest': None, 'short': 1, 'endless': 200_000}[kind])
        result = b'true'
    except IncompleteRead:
        result = b'false' if clock else b'closed while in use'
    await send({'type': 'http.response.start', 'status': 200})
    await send({'type': 'http.response.body', 'body': result})
`, source.Options{Single: true}, nil))
}

// streamingObjects answers each fetch with a body that never arrives.
type streamingObjects struct{ mailbox.Objects }

func (streamingObjects) Reserve(int64) bool    { return true }
func (streamingObjects) Release(int64)         {}
func (streamingObjects) Deliver(mailbox.Frame) {}

func (o streamingObjects) Find(context.Context, mailbox.Stub) (mailbox.Opener, error) {
	return func(_ mailbox.Frame, _ string, caller mailbox.Peer) mailbox.Peer {
		go caller.Deliver(mailbox.Frame{Kind: mailbox.FrameMessage, Text: true, Data: []byte(`[200,"",[],-1]`)})
		return o
	}, nil
}

func TestInstanceReclaimsUnusedCallsToObjects(t *testing.T) {
	need.Long(t)
	spec := javaScriptSpec(t, `
export class Room {}
let unused, awaited = 'waiting';
export default { async fetch(request, env, ctx) {
  if (request.url.endsWith('/check')) return new Response(awaited + await unused.text().catch(() => ' closed'));
  const room = ctx.exports.Room.getByName('a'), call = new Request('http://room/');
  if (!unused) (await room.fetch(call)).text().finally(() => awaited = 'cut');
  unused ??= await room.fetch(call);
  for (let i = 0; i < 100; i++) await room.fetch(call);
  return new Response('done');
} }`, source.Options{Single: true, Classes: []string{"Room"}, Platform: source.Platform{
		Modules: []string{"namespaces"},
		Data:    map[string]any{"config": map[string]any{"namespaces": map[string]string{"Room": "Room"}}},
	}})
	spec.Isolation, spec.Objects = "single", streamingObjects{}
	f := newResidentFixture(t, 0)
	f.loadSpec("a", spec)

	for range 101 {
		f.expect("a", "key", "/", "done")
	}
	f.awaitLine("closed the unused stubs and streams")
	f.expect("a", "key", "/check", "waiting closed")
}
