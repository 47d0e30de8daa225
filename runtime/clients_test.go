package runtime_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

// These tests check that nothing passes from one client to another, and that clients cannot forge what programs trust.

func TestSharedJavaScriptInstanceGetsFreshRequestObjects(t *testing.T) {
	f := newSharedFixture(t, "app.js", `
		import { AsyncLocalStorage } from 'node:async_hooks';
		const storage = new AsyncLocalStorage();
		let count = 0;
		export default (request, env, ctx) => {
			const current = globalThis[Symbol.for('@vercel/request-context')].get();
			const objects = { request, headers: request.headers, cf: request.cf, signal: request.signal, ctx, props: ctx.props };
			const used = Object.keys(objects).filter((name) => objects[name].user);
			if (storage.getStore()) used.push('store');
			for (const object of Object.values(objects)) object.user = 'member';
			storage.enterWith('member');
			return new Response([++count, current === ctx, ...used] + '.');
		};`)
	for _, want := range []string{"1,true.", "2,true.", "3,true."} {
		f.expect("/", "", want)
	}
}

func TestWarmUpRequestContextDoesNotLeakIntoClientRequests(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	const script = `export default (request, env, ctx) => new Response(ctx.props.first ??= request.url.split('/').pop() + ' ' + typeof request.cf)`
	if err := r.Load(t.Context(), "js", javaScriptSpec(t, script, source.Options{Warm: []string{"/warm"}})); err != nil {
		t.Fatal(err)
	}
	if w, _, err := invoke(t, r, "js", get("/client")); err != nil || w.Body.String() != "client object" {
		t.Errorf("got %q, %v", w.Body, err)
	}
}

// TestJavaScriptAPIsAreAvailableToDynamicallyEvaluatedCode evaluates code that arrives with the request, so the bundle
// names none of the APIs.
func TestJavaScriptAPIsAreAvailableToDynamicallyEvaluatedCode(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	spec := javaScriptSpec(t, `export default async (request, env, ctx) =>
		new Response(String(await new Function('request', 'ctx', 'return ' + decodeURIComponent(request.url.split('?')[1]))(request, ctx)))`, source.Options{})
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 200, Header: http.Header{}, ContentLength: -1, Body: io.NopCloser(strings.NewReader("got " + r.Header.Get("Cf-Connecting-Ip")))}, nil
	})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	for code, want := range map[string]string{
		`[request.headers.has('x-vercel-ip-timezone'), request.headers.get('x-real-ip')]`:                                                           "false,192.0.2.7",
		`ctx.waitUntil(Promise.resolve())`:                                                                                                          "undefined",
		`request.headers.get('CF-Connecting-IP')`:                                                                                                   "192.0.2.7",
		`[...request.headers].filter(([, value]) => value === 'forged').length`:                                                                     "0",
		`[request.cf.country, new Request(request).cf.colo, request.clone().cf.colo]`:                                                               "DE,FRA,FRA",
		`fetch('http://origin.test/', request).then((r) => r.text())`:                                                                               "got ",
		`fetch('http://other.internal/', request).then((r) => r.text())`:                                                                            "got 192.0.2.7",
		`(request.headers.set('cf-connecting-ip', '192.0.2.7'), fetch('http://origin.test/', request).then((r) => r.text()))`:                       "got 192.0.2.7",
		`(1234.5).toLocaleString('en-US', { style: 'currency', currency: 'USD' })`:                                                                  "$1,234.50",
		`new Date('2026-07-01T20:00:00Z').toLocaleDateString('de-DE', { timeZone: 'Asia/Tokyo' })`:                                                  "2.7.2026",
		`new Intl.PluralRules('en').select(1)`:                                                                                                      "one",
		`['ΟΔΟΣ'.toLowerCase(), 'é'.normalize('NFD').length]`:                                                                                       "οδος,2",
		`crypto.subtle.generateKey({ name: 'AES-GCM', length: 128 }, true, ['encrypt']).then((key) => key instanceof CryptoKey)`:                    "true",
		`new Response(new Blob(['a']).stream().pipeThrough(new CompressionStream('brotli')).pipeThrough(new DecompressionStream('brotli'))).text()`: "a",
		`[ReadableStream.from, TextDecoderStream, MessageChannel, performance.mark, crypto.DigestStream, caches.open].every(Boolean)`:               "true",
		`[Buffer.from('a').toString('hex'), process.platform]`:                                                                                      "61,linux",
		`new Promise((resolve) => setImmediate(resolve, typeof setTimeout(Object)))`:                                                                "number",
	} {
		req := get("/?" + url.PathEscape(code))
		req.Header = http.Header{
			"X-Forwarded-For": {"192.0.2.7"}, "Perigee-Client-Country": {"DE"}, "Perigee-Entry-Region": {"fra"},
			"Cf-Connecting-Ip": {"forged"}, "Cf-Ipcountry": {"forged"}, "Cf-Ray": {"forged"}, "X-Vercel-Ip-Timezone": {"forged"},
		}
		if w, _, err := invoke(t, r, "js", req); err != nil || w.Body.String() != want {
			t.Errorf("%s: got %q, %v; want %q", code, w.Body, err, want)
		}
	}
}

func TestBackgroundWorkFromDynamicallyCalledWaitUntilDoesNotDelayLaterResponses(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	gate := make(chan struct{}, 1)
	defer close(gate)
	loadJavaScript(t, r, "js", `export default (request, env, ctx) => {
		ctx[['wait', 'Until'].join('')](fetch('http://origin.test/'));
		return new Response('ok');
	}`, perigee.Limits{Timeout: perigee.Duration(time.Minute)}, func(spec *runtime.Spec) {
		spec.Outbound = roundTripperFunc(func(*http.Request) (*http.Response, error) {
			<-gate
			return &http.Response{StatusCode: 204, Header: http.Header{}, Body: http.NoBody}, nil
		})
	})
	gate <- struct{}{} // Only the work of the first request can finish.
	for range 2 {
		if w, _, err := invoke(t, r, "js", get("/")); err != nil || w.Body.String() != "ok" {
			t.Fatalf("got %q, %v", w.Body, err)
		}
	}
}

// TestBSONObjectIDSeedsDifferBetweenRequests uses stand-ins that seed themselves with the statements of each version of bson.
func TestBSONObjectIDSeedsDifferBetweenRequests(t *testing.T) {
	const unique = `let PROCESS_UNIQUE = null; exports.seeds = () => [ObjectId.index, PROCESS_UNIQUE ??= Math.random()];`
	dir := t.TempDir()
	for name, text := range map[string]string{
		"node_modules/bson/lib/v1.js": `var MACHINE_ID = parseInt(Math.random() * 0xffffff, 10); function ObjectID() {}
			ObjectID.index = ~~(Math.random() * 0xffffff); exports.seeds = () => [ObjectID.index, MACHINE_ID];`,
		"node_modules/bson/lib/v4.js": unique + `class ObjectId {} ObjectId.index = Math.floor(Math.random() * 0xffffff);`,
		"node_modules/bson/lib/v7.js": unique + `class ObjectId { static index = Math.floor(Math.random() * 0xffffff); }`,
		"node_modules/bson/lib/v8.js": unique + `class ObjectId {
			static resetState = () => { this.index = Math.floor(Math.random() * 0x1000000); PROCESS_UNIQUE = null; };
			static {
				this.resetState();
			}}`,
		"app.js": `const versions = [require('bson/lib/v1'), require('bson/lib/v4'), require('bson/lib/v7'), require('bson/lib/v8')];
			const draw = () => versions.flatMap((version) => version.seeds());
			draw();
			export default () => new Response(draw().join(' '));`,
	} {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	p, err := source.Bundle(dir, "app.js", source.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", runtime.Spec{Function: "js", Digest: digest.Sum(nil), Program: &runtime.Program{
		Engine: engine.JavaScript.Digest, Component: func(context.Context) ([]byte, error) { return engine.JavaScript.Component() },
		Files: engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
	}}); err != nil {
		t.Fatal(err)
	}
	expectEachFieldVaries(t, r, "js", 8)
}

// expectEachFieldVaries checks that none of the n words of a function's response is the same in three requests.
func expectEachFieldVaries(t *testing.T, r *runtime.Runtime, id perigee.RevisionID, n int) {
	t.Helper()
	var responses [3][]string
	for i := range responses {
		w, _, err := invoke(t, r, id, get("/"))
		if responses[i] = strings.Fields(w.Body.String()); err != nil || len(responses[i]) != n {
			t.Fatalf("got %q, %v; want %d words", w.Body, err, n)
		}
	}
	for i, word := range responses[0] {
		if word == responses[1][i] && word == responses[2][i] {
			t.Errorf("word %d is %s in every request", i, word)
		}
	}
}

func TestEachPythonRequestRunsForkHooksLikeChildProcess(t *testing.T) {
	enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "py", programSpec(t, "app.py", `
import os, secrets
from concurrent.futures import ThreadPoolExecutor
from os import getpid
parent, seed, calls = getpid(), secrets.token_hex(), []

def renew():
    global seed
    seed = secrets.token_hex()
    calls.append('child 1')

os.register_at_fork(before=lambda: calls.append('before 1'), after_in_child=renew, after_in_parent=lambda: calls.append('parent'))
os.register_at_fork(after_in_child=lambda: 1 / 0)
os.register_at_fork(before=lambda: calls.append('before 2'), after_in_child=lambda: calls.append('child 2'))

def handler(request):
    assert calls == ['before 2', 'before 1', 'child 1', 'child 2'], calls
    assert parent != getpid() == ThreadPoolExecutor().submit(os.getpid).result()
    return f'{getpid()} {seed}'
`, source.Options{}, nil)); err != nil {
		t.Fatal(err)
	}
	expectEachFieldVaries(t, r, "py", 2)
	if warning := r.StartWarning("py"); warning != "" {
		t.Errorf("a module that renews its seed got the warning %q", warning)
	}
}

func TestPythonCodeThatDrawsRandomValuesAtStartupIsReported(t *testing.T) {
	enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for _, tt := range []struct {
		code, isolation string
		module          string
	}{
		{"import uuid; prefix = uuid.uuid4()", "", "app.py"},
		{"import random; prefix = random.random()", "", "random"},
		{"import random; prefix = random.choices('abc', k=9)", "", "app.py:1"},
		{"import random; random.seed(42); sample = random.random()", "", ""},
		{"import random; random.seed(random.random()); prefix = random.random()", "", "random"},
		{"import random, time; random.seed(time.time()); prefix = random.random()", "", "random"},
		{"import uuid; prefix = uuid.uuid4()", "image", ""},
		{"import uuid; prefix = uuid.uuid4()", "shared", ""},
		{"import multiprocessing, random, tempfile; generator = random.Random(); tempfile.mkdtemp()", "", ""},
	} {
		spec := programSpec(t, "app.py", tt.code+"\ndef handler(request): return ''", source.Options{}, nil)
		spec.Isolation = tt.isolation
		if err := r.Load(t.Context(), "py", spec); err != nil {
			t.Fatal(err)
		}
		if got, reported := r.SharedRandomness()["py"]; !strings.Contains(got, tt.module) || reported != (tt.module != "") {
			t.Errorf("%s with isolation %q: reported = %v for %q", tt.code, tt.isolation, reported, got)
		}
		r.Unload("py")
	}
}

func TestSharedPythonInstanceGetsFreshLambdaContextPerRequest(t *testing.T) {
	enginetest.Python(t)
	f := newSharedFixture(t, "app.py", `
import os
pids = []
def lambda_handler(event, context):
    pids.append(os.getpid())
    body = f'{len(pids)} {len(set(pids))} {context.identity.cognito_identity_id} {hasattr(context, "user")}'
    context.user = context.identity.cognito_identity_id = 'member'
    return {'statusCode': 200, 'body': body}
`)
	f.expect("/", "", "1 1 None False")
	f.expect("/", "", "2 1 None False")
}

func TestBundlingPreservesJavaScriptClassAndFunctionNames(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	const script = `
		import { EventEmitter as Base } from 'node:events';
		class Content { static early = this.name }
		class EventEmitter extends Base { static create() { return new EventEmitter() } }
		class Collator { static name() { return 'method' } }
		class NotFound extends Error { static of() { return new NotFound() } }
		class Vector2 {}
		const Chosen = class _Chosen { static self = _Chosen };
		const early = digest.name;
		async function digest() {}
		const text = ` + "`\nfunction digest2() {}\nvar Content2 = class {\n`" + `;
		export default () => new Response([Content.early, EventEmitter.create().constructor.name, Collator.name(), NotFound.name,
			Vector2.name, Chosen.name, early, text.length].join(' '))`
	// The second program is compiled twice, because its async functions are lowered.
	for _, prefix := range []string{"", "import { AsyncLocalStorage } from 'node:async_hooks'; new AsyncLocalStorage();"} {
		if err := r.Load(t.Context(), "js", javaScriptSpec(t, prefix+script, source.Options{})); err != nil {
			t.Fatal(err)
		}
		if w, _, err := invoke(t, r, "js", get("/")); err != nil || w.Body.String() != "Content EventEmitter method NotFound Vector2 _Chosen digest 46" {
			t.Errorf("with prefix %q: got %q, %v", prefix, w.Body, err)
		}
		r.Unload("js")
	}
}

func TestJavaScriptNegatedRegexpClassHonoursIgnoreCaseFlagSetAtRuntime(t *testing.T) {
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	const script = `export default (request) => new Response('aB1'.replace(new RegExp('[^a-z]', request.url.split('?')[1]), '-'))`
	if err := r.Load(t.Context(), "js", javaScriptSpec(t, script, source.Options{})); err != nil {
		t.Fatal(err)
	}
	if w, _, err := invoke(t, r, "js", get("/?giu")); err != nil || w.Body.String() != "aB-" {
		t.Errorf("got %q, %v", w.Body, err)
	}
}

func TestPythonWarmUpThatCachesRandomValuesIsDiscarded(t *testing.T) {
	enginetest.Python(t)
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	for expression, warns := range map[string]bool{
		"kept() + uuid.uuid4().hex":                       true,
		"str(keys.setdefault(1, uuid.uuid4()))":           true,
		"keys.setdefault(1, secrets.token_urlsafe())":     true,
		"keys.setdefault(1, (secrets.token_hex(), 1))[0]": true,
		"uuid.uuid4().hex + str(random.random())":         false,
	} {
		code := "import functools, random, secrets, uuid\nkeys = {}\n@functools.cache\ndef kept(): return uuid.uuid4().hex\ndef handler(request): return " + expression
		if err := r.Load(t.Context(), "py", programSpec(t, "app.py", code, source.Options{Warm: []string{"/"}}, nil)); err != nil {
			t.Fatal(err)
		}
		if got := r.StartWarning("py"); strings.Contains(got, "warm is ignored") != warns || (!warns && got != "") {
			t.Errorf("%s: warning %q", expression, got)
		}
		a, _, errA := invoke(t, r, "py", get("/"))
		b, _, errB := invoke(t, r, "py", get("/"))
		if errA != nil || errB != nil || a.Body.Len() < 32 || b.Body.Len() < 32 || a.Body.String()[:32] == b.Body.String()[:32] {
			t.Errorf("%s: got %q and %q (%v, %v), want different values", expression, a.Body, b.Body, errA, errB)
		}
		r.Unload("py")
	}
}
