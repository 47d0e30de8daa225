package runtime_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// programSpec bundles a JavaScript or Python program.
func programSpec(t testing.TB, file, script string, options source.Options, env map[string]string) runtime.Spec {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, file), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := source.Bundle(dir, file, options)
	if err != nil {
		t.Fatal(err)
	}
	e, err := engine.ForSourceFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return runtime.Spec{
		Function: "program", Digest: digest.Sum([]byte(script)),
		Program: &runtime.Program{
			Engine: e.Digest, Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files: engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), env),
		},
	}
}

// sharedFixture runs a program with isolation = "shared". Its connections reach a server that echoes lines.
type sharedFixture struct {
	*testing.T
	runtime      *runtime.Runtime
	file, script string
	dials, open  atomic.Int32
	lastConn     atomic.Pointer[net.Conn] // the server's end
}

func newSharedFixture(t *testing.T, file, script string) *sharedFixture {
	f := &sharedFixture{T: t, runtime: open(t, runtime.Config{Dir: enginetest.CodeDir(t)}), file: file, script: script}
	f.reload("first")
	return f
}

func (f *sharedFixture) reload(secret string) {
	spec := programSpec(f, f.file, f.script, source.Options{}, map[string]string{"SECRET": secret})
	spec.Isolation, spec.Dial, spec.Limits = "shared", f.dial, perigee.Limits{Memory: 64 << 20, Fuel: 300_000_000}
	spec.Outbound = roundTripperFunc(func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 200, Header: http.Header{}, ContentLength: 4, Body: io.NopCloser(strings.NewReader("body"))}, nil
	})
	if err := f.runtime.Reload(f.Context(), "shared", spec); err != nil {
		f.Fatal(err)
	}
}

type roundTripperFunc func(*http.Request) (*http.Response, error)

func (f roundTripperFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

type pipeConn struct{ net.Conn }

func (pipeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7} }

func (f *sharedFixture) dial(context.Context, string) (net.Conn, error) {
	client, server := net.Pipe()
	f.dials.Add(1)
	f.open.Add(1)
	f.lastConn.Store(&server)
	go func() {
		defer f.open.Add(-1)
		for lines := bufio.NewScanner(server); lines.Scan(); {
			_, _ = server.Write([]byte(lines.Text()))
		}
	}()
	return pipeConn{client}, nil
}

// serve sends a request, and waits until its instance is free again.
func (f *sharedFixture) serve(path, body string) (string, error) {
	req := get(path)
	if body != "" {
		req = httptest.NewRequest(http.MethodPost, path, strings.NewReader(body))
		req.Header.Set("X-Body", body)
	}
	w, _, err := invoke(f, f.runtime, "shared", req)
	f.waitFor("the request to end", func() bool {
		load, _ := f.runtime.Stats("shared")
		return load.InFlight == 0
	})
	return w.Body.String(), err
}

func (f *sharedFixture) waitFor(what string, done func() bool) {
	f.Helper()
	poll.Until(f, what, done)
}

func (f *sharedFixture) expect(path, body, want string) {
	f.Helper()
	if got, err := f.serve(path, body); err != nil || !strings.HasPrefix(got, want) {
		f.Errorf("%s: got %q, %v; want %q", path, got, err, want)
	}
}

// maxLeakedRequests is enough requests to get an instance discarded if each of them leaks a handle.
const maxLeakedRequests = 600

// checkLifecycle checks what both languages have in common.
func (f *sharedFixture) checkLifecycle(discarding ...string) {
	f.expect("/count", "x", "POST 1 first")
	f.expect("/count", "", "GET 2 first")
	for _, word := range []string{"one", "two", "three"} {
		f.expect("/echo", word, word)
	}
	if n := f.dials.Load(); n != 1 {
		f.Errorf("three requests made %d connections, want 1", n)
	}
	f.reload("second")
	f.waitFor("the connection of the replaced instance to close", func() bool { return f.open.Load() == 0 })
	f.expect("/count", "", "GET 1 second")

	for _, path := range discarding {
		f.expect("/echo", "x", "x")
		_, _ = f.serve(path, "")
		f.waitFor("the connection to close after "+path, func() bool { return f.open.Load() == 0 })
		f.expect("/count", "", "GET 1 second")
	}
	for range maxLeakedRequests {
		f.expect("/echo", "x", "x")
	}
	f.expect("/count", "", "GET 2 second")
}

func TestSharedIsolationKeepsJavaScriptState(t *testing.T) {
	f := newSharedFixture(t, "app.js", `
		import net from 'node:net';
		let count = 0, socket, kept, response, state = 'initial', clock = 0;
		const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
		const routes = {
			count: (request, env) => [request.method, ++count, env.SECRET].join(' '),
			async echo(request) {
				const line = await request.text();
				socket ??= net.connect(7, 'echo.test').on('close', () => (socket = undefined));
				socket.write(line + '\n');
				return new Promise((resolve) => socket.once('data', resolve));
			},
			spin() { for (;;); },
			grow() { kept = new Uint8Array(46 << 20); },
			reject() { Promise.reject(new Error('unhandled')); },
			stall: (request, env, ctx) => (socket.destroy(), ctx.waitUntil(new Promise(() => {}))),
			async keep(request) { kept = request; response = await fetch('http://origin.test/'); },
			header: () => kept.headers.get('x-body'),
			body: () => kept.text(),
			response: () => response.text(),
			timer() { setTimeout(() => (state = 'fired'), 20); },
			later: (request, env, ctx) => ctx.waitUntil(sleep(1).then(() => (state = 'waited'))),
			state: () => state,
			async clock() { const before = clock; await sleep(2); return (clock = performance.now()) >= before + 1; },
		};
		export default async (request, env, ctx) => {
			try {
				return new Response(String(await routes[request.url.split('/').pop()](request, env, ctx)));
			} catch (e) {
				return new Response(e.message);
			}
		};`)
	f.checkLifecycle("/spin", "/grow", "/reject", "/stall")

	f.expect("/keep", "earlier", "undefined")
	f.expect("/header", "later", "earlier")
	f.expect("/body", "later", "reading the request body failed: its request has ended")
	f.expect("/response", "", "fetch failed: the request that started it has ended")
	f.expect("/timer", "", "undefined")
	time.Sleep(30 * time.Millisecond) // The timer becomes due while the instance is frozen.
	f.expect("/state", "", "fired")
	f.expect("/later", "", "undefined")
	f.expect("/state", "", "waited")
	for range 3 {
		f.expect("/clock", "", "true")
	}

	before := f.dials.Load()
	_ = (*f.lastConn.Load()).Close()
	f.waitFor("the host to see the end of the connection", func() bool { return f.open.Load() == 0 })
	time.Sleep(50 * time.Millisecond)
	f.expect("/echo", "again", "again")
	if n := f.dials.Load() - before; n != 1 {
		t.Errorf("made %d connections after the server closed one, want 1", n)
	}
	f.expect("/count", "", "GET 3 second")
}

func TestSharedIsolationKeepsPythonState(t *testing.T) {
	enginetest.Python(t)
	f := newSharedFixture(t, "app.py", `
import os, queue, socket, threading
count, connection, kept, done, jobs = 0, None, None, [], queue.Queue()

def work():
    while True:
        done.append(jobs.get())
threading.Thread(target=work, daemon=True).start()

def handler(request):
    global count, connection, kept
    match request.path:
        case '/count':
            count += 1
            return f'{request.method} {count} {os.environ["SECRET"]}'
        case '/echo':
            connection = connection or socket.create_connection(('echo.test', 7))
            connection.sendall(request.body + b'\n')
            return connection.recv(100)
        case '/spin':
            while True: pass
        case '/grow':
            kept = bytearray(28 << 20)
        case '/exit':
            os._exit(1)
        case '/keep':
            kept = request
        case '/body':
            try:
                return kept.body
            except ValueError:
                return 'closed'
        case '/job':
            jobs.put(request.text)
            return ' '.join(done) + '.'
    return 'ok'
`)
	f.checkLifecycle("/spin", "/grow", "/exit")

	f.expect("/keep", "earlier", "ok")
	f.expect("/body", "later", "closed")
	f.expect("/job", "a", ".")
	f.expect("/job", "b", "a.")
	f.expect("/job", "c", "a b.")
}
