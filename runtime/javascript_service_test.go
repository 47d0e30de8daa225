package runtime_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestCallsOfD1FreeTheirPlacesHoweverTheyEnd(t *testing.T) {
	const answer = `{"results": [{"rows": [{"n": "fine"}]}]}`
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	config := map[string]any{"bindings": []map[string]string{{"name": "DB", "type": "d1", "resource": "main"}}}
	spec := javaScriptSpec(t, `export default {
		async fetch(request, { DB }) {
			const query = DB.prepare('SELECT ' + request.url.split('?')[1]);
			// This is more than the limit of open requests.
			const outcomes = await Promise.all(Array.from({ length: 20 }, () => query.first('n').catch(String)));
			return new Response([...new Set(outcomes)].join());
		},
	}`, source.Options{Platform: source.Platform{Modules: []string{"d1"}, Data: map[string]any{"config": config}}})
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		body, err := io.ReadAll(req.Body)
		if err != nil || req.Method != http.MethodPost || req.URL.String() != "http://main.sql.internal/run" {
			t.Errorf("%s %s: %v", req.Method, req.URL, err)
		}
		resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: int64(len(answer)), Body: io.NopCloser(strings.NewReader(answer))}
		switch sql := string(body); {
		case strings.Contains(sql, "refused"):
			return nil, errors.New("no service")
		case strings.Contains(sql, "broken"):
			resp.Body = io.NopCloser(iotest.ErrReader(errors.New("no body")))
		case strings.Contains(sql, "streamed"):
			resp.ContentLength = -1
		}
		return resp, nil
	})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string]string{
		"short": "fine", "streamed": "fine", "refused": "TypeError: fetch failed: EIO: no service", "broken": "TypeError: fetch failed: EIO: no body",
	} {
		if w, _, err := invoke(t, r, "js", get("/?"+query)); err != nil || w.Body.String() != want {
			t.Errorf("%s: got %q, %v; want %q", query, w.Body, err, want)
		}
	}
}

func TestReadsAndWritesOfD1KeepTheirOrder(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `export default async (request, { DB, KV }) => {
		const calls = ['SELECT @1', 'UPDATE @2', 'SELECT @3'].map((sql) => DB.prepare(sql).first());
		await KV.get('delay');
		await KV.get('release');
		return Response.json(await Promise.all(calls));
	}`)
	released, answered := make(chan struct{}), make(chan byte, 3)
	spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
		if strings.Contains(req.URL.String(), "release") {
			close(released)
		}
		if req.Method == http.MethodPost {
			body, _ := io.ReadAll(req.Body)
			_, number, _ := strings.Cut(string(body), "@")
			if number[0] == '1' {
				<-released
			}
			answered <- number[0]
		}
		return serveFakeStores(req)
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}
	w, _, err := invoke(t, r, "js", get("/"))
	if err != nil || len(answered) != 3 || w.Header().Get("Content-Type") != "application/json" {
		t.Fatalf("got %v and %q after %d calls, %v", w.Header(), w.Body, len(answered), err)
	}
	if order := string([]byte{<-answered, <-answered, <-answered}); order != "123" {
		t.Errorf("the calls were answered in the order %s", order)
	}
}

// serviceBodies are on both sides of each size at which a reply takes another way.
var serviceBodies = map[string]string{
	"none": "", "word": "é<\x00\"", "marked": "\ufeff[1]", "binary": "a\xf0\x9f\x98b\xff",
	"4096": strings.Repeat("a", 4096), "4097": strings.Repeat("a", 4095) + "é",
	"65536": strings.Repeat("a", 65536), "65537": strings.Repeat("a", 65535) + "é", "200000": strings.Repeat("é", 100_000),
}

// serveBodyByKey answers for a key of the form BODY-MANNER.
func serveBodyByKey(r *http.Request) (*http.Response, error) {
	name, manner, _ := strings.Cut(r.URL.Path[1:]+r.URL.Query().Get("key"), "-")
	body := io.Reader(strings.NewReader(serviceBodies[name]))
	resp := &http.Response{StatusCode: http.StatusOK, ContentLength: int64(len(serviceBodies[name])), Header: http.Header{
		"Etag": {`"1"`}, "Content-Type": {`text/plain; perigee-metadata="7"`}, "Perigee-Blob": {`{"key":"%C3%A9","size":3}`},
	}}
	switch manner {
	case "unknown":
		resp.ContentLength, body = -1, iotest.HalfReader(body)
	case "broken":
		resp.ContentLength, body = resp.ContentLength+1, io.MultiReader(body, iotest.ErrReader(errors.New("cut off")))
	case "refused":
		resp.StatusCode = http.StatusServiceUnavailable
		resp.Header.Set("Perigee-Blob-Error", "10043")
	case "missing":
		resp.StatusCode = http.StatusNotFound
	case "unreachable":
		return nil, errors.New("no service")
	}
	resp.Body = io.NopCloser(body)
	return resp, nil
}

// Nodes of 0.10 lack the short exchange, so the bindings use fetch there.
func TestBindingsGiveTheSameResultsWithoutTheShortExchange(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `import { nodeSettings } from 'perigee:js/runtime/engine.ts';
		const summary = (value) => (value = JSON.stringify(value), value.length + value.slice(0, 99) + value.slice(-99));
		const hex = (buffer) => new Uint8Array(buffer).toHex();
		export default async (request, { KV, R2 }) => {
			const [way, key] = request.url.split('/').slice(-2);
			if (way === 'fetch') nodeSettings.call = false;
			const calls = [
				() => KV.get(key), () => KV.get(key, 'json'), () => KV.getWithMetadata(key), () => KV.getEntry(key),
				async () => hex(await KV.get(key, 'arrayBuffer')), async () => hex(await new Response(await KV.get(key, 'stream')).arrayBuffer()),
				() => KV.put(key, '\n\né\ud800', { metadata: 'ü' }), () => KV.put(key, new DataView(Uint8Array.of(1, 255, 3).buffer, 1)), () => KV.put(key, ''),
				() => R2.head(key), () => R2.get(key, { range: { suffix: 2 }, onlyIf: new Headers({ 'if-match': '"é"' }) }).then((object) => object?.text()),
				async () => hex(await new Response((await R2.get(key))?.body).arrayBuffer()),
				() => R2.put(key, 'a', { httpMetadata: { contentType: 'a/b' }, md5: new Uint8Array(16) }),
			];
			const outcomes = [];
			for (const call of calls) outcomes.push(await call().then((value) => summary([value]), (error) => summary(String(error))));
			return new Response(outcomes.join('\n'));
		}`)
	var sent []string
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		var body []byte
		if r.Body != nil {
			body, _ = io.ReadAll(r.Body)
		}
		header := r.Header.Clone()
		header.Del("User-Agent") // it is empty
		if header.Get("Perigee-Blob") != "" {
			header.Del("Content-Type") // the options have the type
		}
		sent = append(sent, fmt.Sprintf("%s %s %q %d %q", r.Method, r.URL, header, r.ContentLength, body))
		return serveBodyByKey(r)
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}

	run := func(way, key string) []string {
		sent = nil
		w, _, err := invoke(t, r, "js", get("/"+way+"/"+key))
		if err != nil || w.Code != http.StatusOK {
			t.Fatalf("%s of %s: got %d %q, %v", way, key, w.Code, w.Body, err)
		}
		return append(strings.Split(w.Body.String(), "\n"), sent...)
	}
	for name := range serviceBodies {
		for _, manner := range []string{"known", "unknown", "broken", "refused", "missing", "unreachable"} {
			short, general := run("short", name+"-"+manner), run("fetch", name+"-"+manner)
			for i := range max(len(short), len(general)) {
				if i >= min(len(short), len(general)) || short[i] != general[i] {
					t.Errorf("%s-%s: line %d differs:\n%.300q\n%.300q", name, manner, i, short[i:], general[i:])
					break
				}
			}
		}
	}
}

func TestQueuedCallsOfBindingsKeepTheirBytes(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `export default async (request, { KV }) => {
		const bytes = new Uint8Array(1);
		await Promise.all(Array.from({ length: 40 }, (_, i) => KV.put('key' + i, bytes.fill(i))));
		return new Response('stored');
	}`)
	var stored sync.Map
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		stored.Store(r.URL.Path, body)
		return serveFakeStores(r)
	})
	if got := respondOnce(t, spec); got != "stored" {
		t.Fatalf("got %q", got)
	}

	for i := range byte(40) {
		value, _ := stored.Load(fmt.Sprint("/key", i))
		if body, _ := value.([]byte); !slices.Equal(body, []byte{i}) {
			t.Errorf("key %d has the value %v", i, body)
		}
	}
}

func TestSlowBodyOfAServiceHoldsNoOtherCallUp(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `export default async (request, { KV }) => {
		const slow = KV.get('slow');
		for (const key of ['a', 'b', 'release']) await KV.get(key);
		return new Response(await slow);
	}`)
	body, rest := io.Pipe()
	defer rest.Close()
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		switch r.URL.Path {
		case "/slow":
			return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: 4, Body: body}, nil
		case "/release":
			_, _ = io.WriteString(rest, "late")
			rest.Close()
		}
		return serveFakeStores(r)
	})
	if got := respondOnce(t, spec); got != "late" {
		t.Errorf("got %q", got)
	}
}

func TestBundlesOfEarlierReleasesCanCallServices(t *testing.T) {
	t.Parallel()
	spec := productionSpec(t, `import { host, whenAnnounced } from 'perigee:js/host.ts';
		async function call(start, message, take) {
			const handle = host(start, message);
			await new Promise((resolve) => whenAnnounced(resolve, 'http.answered', handle));
			const result = host(take, '' + handle);
			return result?.status ?? result;
		}
		export default async () => Response.json([
			await call('http.postText', 'http://main.sql.internal/run\nmarked', 'http.takeText'),
			await call('http.getValue', 'http://main.state.internal/refused', 'http.takeValue'),
		])`)
	if got, want := respondOnce(t, spec), "[\"\ufeffa\",400]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// respondOnce returns the body of a program's response to one request.
func respondOnce(t *testing.T, spec runtime.Spec) string {
	t.Helper()
	const id perigee.RevisionID = "js"
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), id, spec); err != nil {
		t.Fatal(err)
	}

	w, _, err := invoke(t, r, id, get("/"))
	if err != nil {
		t.Fatal(err)
	}
	return w.Body.String()
}
