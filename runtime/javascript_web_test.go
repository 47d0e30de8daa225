package runtime_test

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// webOrigin is the server that testdata/web.js calls.
type webOrigin struct {
	url     string
	gate    chan struct{} // lets one request for /gate complete
	reports chan string   // receives the bodies sent to /report
}

func newWebOrigin(t *testing.T) *webOrigin {
	o := &webOrigin{gate: make(chan struct{}, 1), reports: make(chan string, 1)}
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("Authorization"), r.Header.Get("Cookie"), r.Header.Get("X"))
	}))
	t.Cleanup(other.Close)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/echo":
			_, _ = w.Write(body)
		case "/length":
			fmt.Fprint(w, r.ContentLength)
		case "/100%":
			fmt.Fprint(w, "all")
		case "/gzip":
			w.Header().Set("Content-Encoding", "gzip")
			z := gzip.NewWriter(w)
			fmt.Fprint(z, "unpacked")
			z.Close()
		case "/redirect":
			http.Redirect(w, r, other.URL, http.StatusFound)
		case "/internal":
			http.Redirect(w, r, "http://notes.state.internal/key", http.StatusFound)
		case "/cut":
			fmt.Fprint(w, "half")
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		case "/gate":
			select {
			case <-o.gate:
			case <-r.Context().Done():
			}
		case "/report":
			o.reports <- string(body)
		}
	}))
	t.Cleanup(server.Close)
	o.url = server.URL
	return o
}

// RoundTrip sends the program's requests, but only to the test's servers.
func (*webOrigin) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Hostname() != "127.0.0.1" {
		return nil, fmt.Errorf("unexpected request to %s", r.URL)
	}
	return (&http.Transport{DisableKeepAlives: true, DisableCompression: true}).RoundTrip(r)
}

// TestJavaScriptGuestServesRequestsAndFetchesFromOrigin covers the host's side of requests and responses.
// internal/test/apps compares the APIs in detail.
func TestJavaScriptGuestServesRequestsAndFetchesFromOrigin(t *testing.T) {
	origin := newWebOrigin(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	script, err := os.ReadFile("testdata/web.js")
	if err != nil {
		t.Fatal(err)
	}
	spec := javaScriptSpec(t, string(script), source.Options{})
	spec.Outbound, spec.Limits.Timeout = origin, perigee.Duration(time.Minute)
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if _, err := r.Invoke(req.Context(), "js", w, req, nil); err != nil {
			panic(http.ErrAbortHandler)
		}
	}))
	defer front.Close()
	send := func(route, body string) (*http.Response, error) {
		return front.Client().Post(front.URL+"/"+route+"?"+origin.url, "multipart/form-data; boundary=b", strings.NewReader(body))
	}
	call := func(route, body string) (string, error) {
		resp, err := send(route, body)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		return string(b), err
	}

	t.Run("bodies", func(t *testing.T) {
		binary := strings.Repeat("\x00\xff\r\n-", 200_000)
		for _, tt := range []struct{ route, body, want string }{
			{"proxy", "", ""},
			{"proxy", binary, binary},
			{"upload", "--b\r\nContent-Disposition: form-data; name=f; filename=a\r\n\r\n" + binary + "\r\n--b--", binary},
			{"text", "\ufeffé\xff", "é\ufffd"},
			{"gzip", "", "unpacked"},
			{"many", "", strings.Repeat("unpacked", 40)},
			{"redirect", "", "kept"},
			{"internal", "", "not redirect to the internal host notes.state.internal"},
			{"timer", "", "survived"},
			{"uncompressed", "", "plain"},
			{"blobStream", "", "3"},
			{"percent", "", "all"},
		} {
			if got, err := call(tt.route, tt.body); err != nil || got != tt.want {
				t.Errorf("%s: got %.80q (%d bytes), %v; want %.80q", tt.route, got, len(got), err, tt.want)
			}
		}
	})
	t.Run("a coding that the body lacks", func(t *testing.T) {
		if w, _, err := invoke(t, r, "js", get("/notBrotli")); err != nil || w.Header().Get("Content-Encoding") != "" || w.Body.String() != "plain" {
			t.Errorf("%v %q, %v", w.Header(), w.Body, err)
		}
	})
	t.Run("no content", func(t *testing.T) {
		for _, tt := range []struct{ method, body, want string }{{"DELETE", "", "false"}, {"DELETE", "a", "true"}, {"POST", "", "true"}} {
			if w, _, err := invoke(t, r, "js", httptest.NewRequest(tt.method, "/hasBody", strings.NewReader(tt.body))); err != nil || w.Body.String() != tt.want {
				t.Errorf("%+v: %s, %v", tt, w.Body, err)
			}
		}
	})
	t.Run("exceptions", func(t *testing.T) {
		for route, want := range map[string]string{
			"throws": "TypeError", "rejects": `{"code":7}`, "nothing": "not a Response", "logged": "RangeError: caught", "chosen": "",
		} {
			w, used, err := invoke(t, r, "js", get("/"+route))
			if err != nil || w.Code != 500 || !strings.Contains(used.Exception, want) || (want == "" && used.Exception != "") {
				t.Errorf("%s: status %d, exception %q, %v; want 500 and %q", route, w.Code, used.Exception, err, want)
			}
		}
		if _, _, err := invoke(t, r, "js", get("/hangs")); err == nil || !strings.Contains(err.Error(), "never be settled") {
			t.Errorf("a handler that hangs: %v", err)
		}
	})
	t.Run("failed streams", func(t *testing.T) {
		for _, route := range []string{"broken", "cut"} {
			if got, err := call(route, ""); err == nil {
				t.Errorf("%s: %q arrived as a complete response", route, got)
			}
		}
	})
	t.Run("headers before the first event", func(t *testing.T) {
		resp, err := send("events", "")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		origin.gate <- struct{}{}
		if _, err := io.ReadAll(resp.Body); err != nil {
			t.Error(err)
		}
	})
	t.Run("waitUntil", func(t *testing.T) {
		for _, route := range []string{"laterText", "laterEmpty", "laterStream"} {
			for _, next := range []string{route, "timer"} { // both complete while the work is held at the gate
				if _, err := call(next, route); err != nil {
					t.Fatalf("%s: %v", next, err)
				}
			}
			front.CloseClientConnections()
			front.Client().CloseIdleConnections()
			origin.gate <- struct{}{}
			select {
			case got := <-origin.reports:
				if got != route {
					t.Errorf("the background work read the body %q, want %q", got, route)
				}
			case <-time.After(time.Minute):
				t.Fatalf("%s: the background work was lost", route)
			}
		}
	})
}

func TestJavaScriptThatDrawsRandomValuesAtStartupIsReported(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	const connect = `import net from 'node:net'; const connected = new Promise((resolve) => net.connect(7, 'db.test').on('error', resolve));`
	const lazy = `let id; export default () => new Response(id ??= crypto.randomUUID())`
	const serve = `; export default () => new Response(id)`
	for _, tt := range []struct {
		id                                 perigee.RevisionID
		script, isolation, warning, module string
		shared                             bool
	}{
		{"warm-up", lazy, "", "warm is ignored", "", false},
		{"accepted warm-up", lazy, "image", "", "", true},
		{"top-level", `const id = crypto.randomUUID()` + serve, "", "", "app.js", true},
		{"accepted top-level", `const id = crypto.randomUUID()` + serve, "image", "", "", true},
		{"key", `const id = (await crypto.subtle.generateKey('Ed25519', false, ['sign'])).publicKey.type` + serve, "", "", "app.js", true},
		{"seed", `let seed = Math.random(); export default () => new Response(++seed)`, "", "Math.random is called while loading app.js,", "", true},
		{"accepted seed", `const id = Math.random()` + serve, "image", "", "", true},
		{"connection", connect + `const id = crypto.randomUUID(); await connected` + serve, "", "", "app.js", true},
		{"only a connection", connect + `await connected; export default () => new Response('')`, "", "", "", true},
		{"none", `let first; export default (r) => new Response(first ??= new Map([[r, r.url]]).get(r))`, "", "", "", true},
	} {
		spec := javaScriptSpec(t, tt.script, source.Options{Warm: []string{"/"}})
		spec.Isolation = tt.isolation
		if err := r.Load(t.Context(), tt.id, spec); err != nil {
			t.Fatal(err)
		}
		a, _, errA := invoke(t, r, tt.id, get("/a"))
		b, _, errB := invoke(t, r, tt.id, get("/b"))
		if errA != nil || errB != nil || a.Code != 200 || (a.Body.String() == b.Body.String()) != tt.shared {
			t.Errorf("%s: got %q and %q (%v, %v), want shared = %v", tt.id, a.Body, b.Body, errA, errB, tt.shared)
		}
		if got := r.StartWarning(tt.id); !strings.Contains(got, tt.warning) || (tt.warning == "" && got != "") {
			t.Errorf("%s: warning %q, want %q", tt.id, got, tt.warning)
		}
		if got, reported := r.SharedRandomness()[tt.id]; got != tt.module || reported != (tt.module != "") {
			t.Errorf("%s: reported = %v for %q, want %q", tt.id, reported, got, tt.module)
		}
	}
}

// TestFeaturesRewrittenByBundlerGiveCorrectResultsAtRuntime runs the features that depend on the bundler rewriting the
// program.
func TestFeaturesRewrittenByBundlerGiveCorrectResultsAtRuntime(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `
		import { AsyncLocalStorage } from 'node:async_hooks';
		const storage = await new AsyncLocalStorage();
		async function task() {
			await new Promise((resolve) => setTimeout(resolve));
			return { then: (resolve) => resolve(storage.getStore()) };
		}
		async function* tokens(log, rest = []) {
			try { yield* rest; yield 1; } finally { await 0; log.push('saved'); await 0; log.push('released'); }
		}
		async function* flush(log) { await 0; log.push('flushed'); }
		async function* locked(log, rest) {
			try { yield* rest; yield 1; } finally { yield* flush(log); yield* flush(log); log.push('unlocked'); }
		}
		const routes = {
			async delegation() {
				const log = [];
				for await (const _ of locked(log, locked(log, []))) break;
				return log;
			},
			async cleanup() {
				const log = [];
				for await (const _ of tokens(log, tokens(log))) break;
				return log;
			},
			context: () => Promise.all([storage.run('a', task), storage.run('b', task)]),
			unicode: () => [/\p{Emoji}/gu, /\p{scx=Kana}/gu, /\P{L}/gu, /[^a-z]/giu].map((re) => 'aB1●コー'.match(re).join('')),
		};`, perigee.Limits{})
	for path, want := range map[string]string{
		"/cleanup":    "saved,released,saved,released",
		"/delegation": "flushed,flushed,unlocked,flushed,flushed,unlocked",
		"/context":    "a,b",
		"/unicode":    "1,コー,1●,1●コー",
	} {
		if w, _, err := invoke(t, r, "js", get(path)); err != nil || w.Body.String() != want {
			t.Errorf("%s: got %q, %v; want %q", path, w.Body, err, want)
		}
	}
}

func TestLongStringsAreSerializedWithinTheDefaultMemoryLimit(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "js", `
		const routes = {
			plain: () => JSON.stringify({ a: 'x'.repeat(1.5e6) }).length,
			options: () => {
				const json = JSON.stringify({ a: ['"' + '😀'.repeat(7.5e5)], n: 1 }, (_, v) => (v === 1 ? '\n'.repeat(1e5) : v), 1);
				return json === '{\n "a": [\n  "\\"' + '😀'.repeat(7.5e5) + '"\n ],\n "n": "' + '\\n'.repeat(1e5) + '"\n}';
			},
		};`, perigee.Limits{})
	for path, want := range map[string]string{"/plain": "1500008", "/options": "true"} {
		if w, _, err := invoke(t, r, "js", get(path)); err != nil || w.Body.String() != want {
			t.Errorf("%s: got %.100q, %v; want %q", path, w.Body, err, want)
		}
	}
}

func TestMicrotaskCostsTheSameAtAnyStackDepth(t *testing.T) {
	t.Parallel()
	spec := javaScriptSpec(t, `
		const below = (depth, run) => (depth ? below(depth - 1, run) + 0 : run());
		async function inner() { await new Promise(queueMicrotask); throw new Error(); }
		async function caller() { await inner(); }
		export default async (request) => {
			below(Number(request.url.split('/').pop()), () => { for (let i = 0; i < 500; i++) queueMicrotask(Object); });
			return new Response(await caller().catch((error) => error.stack));
		};`, source.Options{})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	_, shallow, errShallow := invoke(t, r, "f", get("/0"))
	w, deep, errDeep := invoke(t, r, "f", get("/40"))
	if errShallow != nil || errDeep != nil || deep.Fuel > shallow.Fuel+shallow.Fuel/4 {
		t.Errorf("got %d fuel, %v at depth 0, and %d, %v at depth 40: check the addresses in untraced.ts", shallow.Fuel, errShallow, deep.Fuel, errDeep)
	}
	if !strings.Contains(w.Body.String(), "caller") {
		t.Errorf("the program's own stack lacks its asynchronous caller: %s", w.Body)
	}
}

func TestNodeRequestBecomesAStreamWhenItIsFirstUsed(t *testing.T) {
	t.Parallel()
	spec := javaScriptSpec(t, `
		import http from 'node:http';
		import { once } from 'node:events';
		import { text } from 'node:stream/consumers';
		const framework = Object.create(http.IncomingMessage.prototype);
		void [framework._readableState, framework.rawHeaders, framework.readable];
		const uses = {
			'/read': text,
			'/wrapper': async (req) => (Object.create(req).resume(), await once(req, 'end'), ''),
			'/copy': (req) => Object.assign({}, req)._readableState === req._readableState && text(req),
		};
		http.createServer(async (req, res) => {
			Object.setPrototypeOf(req, framework);
			const before = req.readable;
			const body = await uses[req.url](req);
			res.end([before, body, req.readable, req.complete, req.rawHeaders[req.rawHeaders.indexOf('x-a') + 1]].join());
		}).listen(80);`, source.Options{})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "f", spec); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ method, path, body string }{
		{"GET", "/read", ""}, {"GET", "/wrapper", ""}, {"GET", "/copy", ""}, {"POST", "/read", "sent"}, {"POST", "/copy", "sent"},
	} {
		req := httptest.NewRequest(tt.method, tt.path, strings.NewReader(tt.body))
		req.Header.Set("X-A", "b")
		w, _, err := invoke(t, r, "f", req)
		if want := "true," + tt.body + ",false,true,b"; err != nil || w.Body.String() != want {
			t.Errorf("%s %s: got %q, %v; want %q", tt.method, tt.path, w.Body, err, want)
		}
	}
}

func TestRuntimeIgnoresPropertiesOfObjectPrototype(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadJavaScript(t, r, "f", `
		import http from 'node:http';
		import { Channel } from 'perigee:js/runtime/channel.ts';
		import { newExchange } from 'perigee:js/runtime/exchange.ts';
		http.createServer(async (req, res) => {
			for (const name of ['room', 'failure', 'facade', 'clientGone', 'stopWatching']) Object.prototype[name] = 'kitchen';
			const text = await new Response(new Response('text').body).text();
			res.end([text, Channel.prototype.room, newExchange().failure].join());
		}).listen(8080);`, perigee.Limits{})

	if w, _, err := invoke(t, r, "f", get("/")); err != nil || w.Body.String() != "text,," {
		t.Errorf("got %d %q, %v", w.Code, w.Body, err)
	}
}

func TestSegmenterRefusesWordsThatNeedADictionary(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadRoutes(t, r, "f", `
		const count = (granularity) => [...new Intl.Segmenter('ja', { granularity }).segment('今日は晴れ')].length;
		const routes = { word: () => count('word'), grapheme: () => count('grapheme') };`, perigee.Limits{})

	for route, want := range map[string]string{"word": "has no dictionary", "grapheme": "5"} {
		if w, _, err := invoke(t, r, "f", get("/"+route)); err != nil || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: got %q, %v, want %q", route, w.Body, err, want)
		}
	}
}
