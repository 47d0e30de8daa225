package runtime_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/need"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
)

func (f *residentFixture) loadSpec(id perigee.RevisionID, spec runtime.Spec) {
	f.Helper()
	if err := f.runtime.Reload(f.Context(), id, spec); err != nil {
		f.Fatal(err)
	}
}

// awaitLine skips log lines until one contains a text.
func (f *residentFixture) awaitLine(text string) (l runtime.Line) {
	f.Helper()
	poll.Until(f, "the log line "+text, func() bool {
		for len(f.lines) > 0 {
			if l = <-f.lines; strings.Contains(l.Text, text) {
				return true
			}
			f.Log(l.Text)
		}
		return false
	})
	return l
}

const pendingScript = `
const commands = {
  handled() { const failed = Promise.reject(new Error('handled')); queueMicrotask(() => failed.catch(() => {})) },
  reject() { setTimeout(async () => { await null; throw new Error('the save has failed') }) },
  waitUntil(ctx) { ctx.waitUntil(Promise.reject(new Error('thrown'))) },
  'a timer'() { setTimeout(() => { throw new Error('thrown') }) },
  'a WebSocket handler'(ctx, socket) { socket.send('done'); throw new Error('thrown') },
  large() { Promise.reject(Object.assign(new Error('large'), { data: new Uint8Array(2 << 20) })) },
  timer() { setTimeout(() => {}, 3600_000) },
};
export default { async fetch(request, env, ctx) {
  const command = new URL(request.url).pathname.slice(1);
  if (!request.headers.has('upgrade')) return new Response(commands[command]?.() ?? '1');
  const [client, server] = Object.values(new WebSocketPair());
  server.accept();
  server.onmessage = (e) => server.send(commands[e.data](ctx, server) ?? 'done');
  if (command === 'slow') {
    server.onclose = (e) => console.log('closed', e.code);
    console.log('accepted');
    await new Promise((resolve) => setInterval(resolve, 200)); // an interval does not keep the instance by itself
  }
  return new Response(null, { status: 101, webSocket: client });
} }`

func TestResidentInstanceLogsUnhandledRejections(t *testing.T) {
	for isolation, key := range map[string]string{"": "", "shared": "", "single": "key"} {
		t.Run(isolation, func(t *testing.T) {
			f := newResidentFixture(t, 0)
			spec := javaScriptSpec(t, pendingScript, source.Options{Single: key != ""})
			spec.Isolation, spec.Limits.Memory = isolation, perigee.DefaultMemory
			f.loadSpec("a", spec)
			f.expect("a", key, "/count", "1")
			s := f.mustDial("a", key)
			s.expect("handled", "done")
			s.expect("reject", "done")
			for _, want := range []string{"Uncaught (in promise):", "Error: the save has failed", "    at "} {
				if l := f.awaitLine(""); !strings.HasPrefix(l.Text, want) || l.Level != slog.LevelError || l.Request != "the-socket" {
					t.Errorf("logged %+v, want %q", l, want)
				}
			}
			for _, place := range []string{"waitUntil", "a timer", "a WebSocket handler"} {
				s.expect(place, "done")
				f.awaitLine("Uncaught (in " + place + "):")
				if l := f.awaitLine(""); l.Text != "Error: thrown" {
					t.Errorf("%s logged %+v", place, l)
				}
			}
			for range 100 { // Together they exceed the memory limit.
				s.expect("large", "done")
				f.awaitLine("Error: large")
			}
		})
	}
}

func TestServerLogsAnUnhandledRejectionWhileItsClientWaits(t *testing.T) {
	for _, isolation := range []string{"", "shared"} {
		f := newResidentFixture(t, 0)
		spec := javaScriptSpec(t, `
			require('node:http').createServer((req, res) => {
				if (req.url === '/fine') return void setTimeout(() => res.end('fine'), 1);
				new Promise(setTimeout).then(() => { throw new Error('the job has failed'); }).then(() => res.end());
				const timer = setTimeout(() => res.end(), 20_000);
				res.on('close', () => clearTimeout(timer));
			}).listen(8080);`, source.Options{})
		spec.Isolation = isolation
		f.loadSpec("a", spec)
		f.expect("a", "", "/fine", "fine")

		ctx, leave := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _, _ = f.invoke(ctx, "a", "", get("/").WithContext(ctx)) // the client leaves
		}()
		f.awaitLine("Error: the job has failed")
		select {
		case <-ended:
			t.Error("the rejection was logged only at the end of the request")
		default:
		}
		leave()
		<-ended
	}
}

func TestSocketWhoseClientLeavesDuringTheHandshakeGetsACloseEvent(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptSpec(t, pendingScript, source.Options{}))
	for _, key := range []string{"", "key"} {
		ctx, leave := context.WithCancel(t.Context())
		req := get("/slow")
		req.Header.Set("Upgrade", "websocket")
		go func() {
			if _, b, _ := f.invoke(ctx, "a", key, req); b.Socket != nil { // on a machine that has stalled
				b.Socket.Abort()
			}
		}()
		f.awaitLine("accepted")
		leave()
		f.awaitLine("closed 1006")
	}
}

// checkTimersKeepSingleInstance needs a guest that answers /count and /timer with 1.
func (f *residentFixture) checkTimersKeepSingleInstance(spec runtime.Spec) {
	spec.Isolation = "single"
	f.loadSpec("a", spec)
	f.expect("a", "working", "/timer", "1")
	f.expect("a", "idle", "/count", "1")
	poll.Until(f, "the idle instance to be dropped", func() bool { return f.runtime.DropIdleResident() || f.instances.Load() == 1 })
	if f.runtime.DropIdleResident() || len(f.lines) > 0 {
		f.Fatal("the instance with a timer was dropped")
	}
	f.runtime.MakeUnused("working")
	f.runtime.DropIdleResident()
	f.awaitLine("the instance was ended because the node is short of memory")
}

func TestTimersKeepASingleJavaScriptInstance(t *testing.T) {
	newResidentFixture(t, 0).checkTimersKeepSingleInstance(javaScriptSpec(t, pendingScript, source.Options{Single: true}))
}

func TestStoppedJavaScriptInstanceLogsItsLostTimeouts(t *testing.T) {
	f := newResidentFixture(t, 0)
	spec := javaScriptSpec(t, `export default () => { setTimeout(() => {}, 3_600_000); return new Response('1') }`, source.Options{Single: true})
	spec.Isolation = "single"
	f.loadSpec("a", spec)
	f.expect("a", "key", "/", "1")
	f.loadSpec("b", spec)
	f.expect("b", "key", "/", "1")
	f.awaitLine("the instance is ending before its pending timeouts are due")
}

func TestTimersKeepASingleGoInstance(t *testing.T) {
	need.Long(t)
	wasm := testguest(t)
	newResidentFixture(t, 0).checkTimersKeepSingleInstance(runtime.Spec{Function: "go", Digest: digest.Sum(wasm), Wasm: wasm})
}

func TestSinglePythonInstanceKeepsTimersAndLogsFailedTasks(t *testing.T) {
	need.Long(t)
	f := newResidentFixture(t, 0)
	f.checkTimersKeepSingleInstance(programSpec(t, "app.py", `import asyncio

async def save():
    await asyncio.sleep(0.05)
    raise ValueError('the save has failed')

async def app(scope, receive, send):
    if scope['type'] != 'http':
        return
    if scope['path'] == '/timer':
        asyncio.create_task(asyncio.sleep(3600))
    if scope['path'] == '/reject':
        asyncio.create_task(save())
    await send({'type': 'http.response.start', 'status': 200})
    await send({'type': 'http.response.body', 'body': b'1'})
`, source.Options{Single: true}, nil))
	f.expect("a", "key", "/reject", "1")
	f.awaitLine("ValueError: the save has failed")
}
