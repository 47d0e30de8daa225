package runtime_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/runtime"
)

func TestResidentServerGivesUpItsMemoryOnlyWithoutReferencedTimers(t *testing.T) {
	const script = `
		import { setInterval } from 'node:timers';
		export default (request) => {
			const timer = setInterval(() => {}, 3600_000);
			if (request.url.endsWith('/unref')) timer.unref();
			return new Response('1');
		}`
	f, spec := newResidentFixture(t, 0), javaScriptSpec(t, script, source.Options{Single: true})
	spec.Isolation = "server"
	f.loadSpec("a", spec)
	f.expect("a", "working", "/timer", "1")
	f.expect("a", "idle", "/unref", "1")
	poll.Until(f, "the idle instance to be dropped", func() bool {
		f.runtime.DropIdleResident()
		return f.instances.Load() == 1
	})

	f.runtime.MakeUnused("working")
	if f.runtime.DropIdleResident() || len(f.lines) > 0 {
		t.Error("the instance with a timer was dropped, or the other has logged lost work")
	}
}

func TestPendingTimerOfAFinishedRequestIsLogged(t *testing.T) {
	const script = `
		import { createServer } from 'node:http';
		createServer((_, response) => {
			setTimeout(() => {}, 3600_000);
			response.end('1');
		}).listen(80)`
	f := newResidentFixture(t, 0)
	f.loadSpec("a", javaScriptSpec(t, script, source.Options{}))
	f.expect("a", "", "/", "1")
	f.awaitLine("has ended before its timers were due")
}

// serverSpec returns a Node.js program with isolation = "server". Its script may use createServer and connect.
func serverSpec(t *testing.T, script string) runtime.Spec {
	const imports = "import { createServer } from 'node:http'; import { connect } from 'node:net';"
	spec := javaScriptSpec(t, imports+script, source.Options{Single: true})
	spec.Isolation = "server"
	return spec
}

func TestServerThatExitsIsReplaced(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", serverSpec(t, `
		let count = 0;
		createServer((request, response) => {
			response.end(String(++count));
			if (request.url === '/exit') setTimeout(() => process.exit(1));
		}).listen(80)`))

	f.expect("a", "key", "/exit", "1")
	poll.Until(f, "the instance to end", func() bool { return f.instances.Load() == 0 && f.failures.Load() == 1 })
	f.expect("a", "key", "/", "1")
}

func TestServerWhoseStartupGivesUpFailsItsRequests(t *testing.T) {
	const prelude = `
		setInterval(() => {}, 1000).unref();
		const database = () => new Promise((resolve, reject) => connect(5432, 'db.example', resolve).on('error', reject));
		const listen = () => createServer((_, response) => response.end('1')).listen(80);`
	for name, script := range map[string]string{
		"exit":  "database().then(listen, () => process.exit(1))",
		"log":   "database().then(listen, console.error)",
		"throw": "await database(); listen()",
	} {
		t.Run(name, func(t *testing.T) {
			f := newResidentFixture(t, 0)
			f.loadSpec("a", serverSpec(t, prelude+script))
			_, _, err := f.invoke(t.Context(), "a", "key", get("/"))
			if guest, ok := errors.AsType[*runtime.GuestError](err); !ok || guest.Kind == runtime.GuestDeadline {
				t.Errorf("got %v, want the failure of the instance", err)
			}
		})
	}

	t.Run("retry", func(t *testing.T) {
		f := newResidentFixture(t, 0)
		f.loadSpec("a", serverSpec(t, prelude+"database().catch(() => setTimeout(listen, 500))"))
		f.expect("a", "key", "/", "1")
	})
}

func TestServerMayFetchAndWaitBeforeItListens(t *testing.T) {
	const prelude = `
		const load = () => fetch('https://flags.example/').then((response) => response.text());
		const listen = (text) => createServer(async (_, response) => response.end(await text)).listen(80);`
	for name, script := range map[string]string{
		"awaited":    "listen(await load())",
		"in main":    "load().then(listen)",
		"background": "listen(load().catch(() => 'default'))",
		"delayed":    "setTimeout(() => load().then(listen), 2100)",
	} {
		t.Run(name, func(t *testing.T) {
			var calls atomic.Int32
			f, spec := newResidentFixture(t, 0), serverSpec(t, prelude+script)
			spec.Outbound = roundTripperFunc(func(*http.Request) (*http.Response, error) {
				body := fmt.Sprint("call ", calls.Add(1))
				return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
			})
			f.loadSpec("a", spec)
			f.expect("a", "key", "/", "call 1")
		})
	}
}

func TestServerThatStartsLongAfterItsLoadSchedulesItsJobsAgain(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", serverSpec(t, `
		const scheduledAt = Date.now();
		setTimeout(() => {}, 3600_000);
		await new Promise((resolve) => connect(5432, 'db.example').on('error', resolve));
		createServer((_, response) => response.end(String(scheduledAt))).listen(80)`))

	time.Sleep(1100 * time.Millisecond) // the image's timers must become stale, as on a standby
	started := time.Now().UnixMilli()
	w, _, err := f.invoke(t.Context(), "a", "key", get("/"))
	if scheduledAt, _ := strconv.ParseInt(w.Body.String(), 10, 64); err != nil || scheduledAt < started {
		t.Errorf("the job was scheduled at %q, %v, before the instance started at %d", w.Body, err, started)
	}
}

func TestServerMayAskForTheUtilizationOfItsEventLoop(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", serverSpec(t, `
		import { performance } from 'node:perf_hooks';
		const { utilization } = performance.eventLoopUtilization();
		createServer((_, response) => response.end(String(utilization))).listen(80)`))
	f.expect("a", "key", "/", "0")
}

func TestServerWhoseMainFailsIsRefusedWithTheCause(t *testing.T) {
	spec := serverSpec(t, `
		async function main() {
			if (!process.env.KEY) throw new Error('KEY is missing');
			createServer().listen(80);
		}
		main()`)
	err := newResidentFixture(t, 0).runtime.Reload(t.Context(), "a", spec)
	if err == nil || !strings.Contains(err.Error(), "without starting its server") || !strings.Contains(err.Error(), "KEY is missing") {
		t.Errorf("got %v", err)
	}
}

// Fastify loads its plugins in this way.
func TestServerMayListenAfterTicksAndJobs(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", serverSpec(t, `
		async function main() {
			for (let i = 0; i < 50; i++) await new Promise(process.nextTick);
			createServer((_, response) => response.end('up')).listen(80);
		}
		main()`))
	f.expect("a", "key", "/", "up")
}

func TestServerMayTestForWindowsPaths(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", serverSpec(t, `
		import path from 'node:path';
		const results = ['/a', '\\a', 'C:\\a', 'c:/a', 'c:a', 'a/b', ''].map((name) => path.win32.isAbsolute(name));
		createServer((_, response) => response.end(results.join())).listen(80)`))
	f.expect("a", "key", "/", "true,true,true,true,false,false,false")
}

func TestServerOnPortIsPublicAndTheOtherIsNamed(t *testing.T) {
	spec := serverSpec(t, `
		process.env.PORT = '8080';
		createServer((_, response) => response.end('metrics')).listen(9090, '127.0.0.1');
		createServer((_, response) => response.end('shop')).listen(process.env.PORT);
		createServer((_, response) => response.end('admin')).listen(9091)`)

	f := newResidentFixture(t, 0)
	f.loadSpec("a", spec)
	f.expect("a", "key", "/", "shop")
	if got := f.runtime.StartWarning("a"); !strings.Contains(got, "port 8080, not to the one on port 9090") {
		t.Errorf("got the warning %q", got)
	}
}

func TestServerSeesTheSameHeadersAsAnIsolatedRequest(t *testing.T) {
	const script = `
		import { createServer } from 'node:http';
		createServer((request, response) => {
			const body = JSON.stringify([Object.entries(request.headers).sort(), request.rawHeaders]);
			response.setHeader('x-text', request.headers['x-text'] ?? '');
			response.setHeader('content-length', request.url === '/wrong' ? 1 : Buffer.byteLength(body));
			response.end(body);
		}).listen(80)`
	f, server := newResidentFixture(t, 0), javaScriptSpec(t, script, source.Options{Single: true})
	server.Isolation = "server"
	f.loadSpec("server", server)
	f.loadSpec("request", javaScriptSpec(t, script, source.Options{}))

	for name, header := range map[string]http.Header{
		"none":       {},
		"repeated":   {"Accept": {"a", "b"}, "Cookie": {"c=1", "d=2"}, "X-Empty": {""}},
		"set-cookie": {"Set-Cookie": {"c=1", "d=2"}},
		"inherited":  {"Constructor": {"a"}},
		"UTF-8":      {"X-Text": {"café"}},
		"Latin-1":    {"X-Text": {"caf\xe9"}},
		"client":     {"X-Forwarded-For": {"192.0.2.1"}, "Perigee-Client-Country": {"DE"}, "X-Real-Ip": {"forged"}},
		"location":   {"X-Forwarded-For": {"192.0.2.1"}, "X-Vercel-Ip-City": {"forged"}},
	} {
		respond := func(id perigee.RevisionID, key, path string) string {
			req := get(path)
			req.Header = header.Clone()
			w, _, err := f.invoke(t.Context(), id, key, req)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return fmt.Sprintf("%q %q %s", w.Header()["X-Text"], w.Header()["Content-Length"], w.Body)
		}
		for _, path := range []string{"/", "/wrong"} {
			if got, want := respond("server", "key", path), respond("request", "", path); got != want || strings.Contains(got, "forged") {
				t.Errorf("%s at %s:\n got %s\nwant %s", name, path, got, want)
			}
		}
	}
}

func TestStoppedServerEndsAfterItsLastResponseHasClosed(t *testing.T) {
	f := newResidentFixture(t, 0)
	f.loadSpec("a", serverSpec(t, `
		createServer((_, response) => {
			response.on('close', () => setTimeout(() => console.log('closed'), 50));
			console.log('begun');
			setTimeout(() => response.end('1'), 300);
		}).listen(80)`))

	f.loadSpec("b", serverSpec(t, "createServer((_, response) => response.end('2')).listen(80)"))

	var client sync.WaitGroup
	client.Go(func() { f.expect("a", "key", "/", "1") })
	f.awaitLine("begun")
	f.expect("b", "key", "/", "2")

	client.Wait()
	f.awaitLine("closed")
	poll.Within(t, 10*time.Second, "the old instance to end", func() bool { return f.instances.Load() == 1 })
}
