package runtime_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

func TestLargeBodiesAreBufferedWithFewCopies(t *testing.T) {
	t.Parallel()
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	loadJavaScript(t, r, "f", `
		import { readAll } from 'perigee:js/web/source.ts';
		const declaring = (length) => (request) => {
			const reader = request.body.getReader();
			return readAll({ length, read: async () => (await reader.read()).value ?? null });
		};
		const streamed = async (blob) => (await blob.stream().getReader().read()).value;
		const routes = {
			buffer: async (request) => new Uint8Array(await request.arrayBuffer()),
			chunked: async (request) => streamed(await request.blob()),
			form: async (request) => streamed((await request.formData()).get('f')),
			clone: async (request) => (await request.clone().blob(), request.bytes()),
			longer: declaring(2e6),
			shorter: declaring(4e6),
			exaggerated: declaring(1e9),
			excess: () => new Blob([new Uint8Array(34e6)]),
		};
		export default async (request) => {
			const bytes = await routes[request.url.split('/').pop()](request);
			for (let at = bytes.length - 1; at >= 0; at -= 9973) if (bytes[at] !== at % 5) return new Response('wrong at ' + at);
			return Response.json(bytes.buffer.byteLength);
		}`, perigee.Limits{Memory: 64 << 20})
	for route, size := range map[string]int{"buffer": 32e6, "chunked": 12e6, "form": 15e6, "clone": 3e6, "longer": 3e6, "shorter": 3e6, "exaggerated": 3e6} {
		body, req := bytes.Repeat([]byte{0, 1, 2, 3, 4}, size/5), get("/"+route)
		if route == "form" {
			body = slices.Concat([]byte("--x\r\nContent-Disposition: form-data; name=f; filename=a\r\n\r\n"), body, []byte("\r\n--x--\r\n"))
			req.Header.Set("Content-Type", "multipart/form-data; boundary=x")
		}
		req.Method, req.Body, req.ContentLength = http.MethodPost, io.NopCloser(bytes.NewReader(body)), int64(len(body))
		if route == "chunked" {
			req.ContentLength = -1
		}
		if w, _, err := invoke(t, r, "f", req); err != nil || w.Body.String() != fmt.Sprint(size) {
			t.Errorf("%s: got %q, %v; want %d", route, w.Body, err, size)
		}
	}
	// The engine abandons the handler without an exception.
	_, _, err := invoke(t, r, "f", get("/excess"))
	if fault, ok := errors.AsType[*runtime.GuestError](err); !ok || fault.Kind != runtime.GuestMemory {
		t.Errorf("a Blob beyond the limit: got %v, want a lack of memory", err)
	}
}

func TestCacheDoesNotBufferWhatItCannotStore(t *testing.T) {
	t.Parallel()
	r, methods := open(t, runtime.Config{Dir: enginetest.CodeDir(t)}), make(chan string, 10)
	loadJavaScript(t, r, "f", `export default async () => {
		const results = [];
		for (const control of ['private', 'max-age=60']) {
			let mebibytes = 0;
			const endless = new ReadableStream({ pull: (c) => (mebibytes++, c.enqueue(new Uint8Array(1 << 20))) }, { highWaterMark: 0 });
			const response = new Response(endless, { headers: { 'cache-control': control } });
			const clone = response.clone();
			await caches.default.put('http://a/', clone);
			results.push(mebibytes, clone.bodyUsed, (await response.body.getReader().read()).done);
		}
		return new Response(results.join());
	}`, perigee.Limits{}, func(spec *runtime.Spec) {
		spec.Outbound = roundTripperFunc(func(req *http.Request) (*http.Response, error) {
			methods <- req.Method
			return &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(""))}, nil
		})
	})
	const want = "0,true,false,9,true,false"
	if w, _, err := invoke(t, r, "f", get("/")); err != nil || w.Body.String() != want {
		t.Errorf("got %q, %v; want %q", w.Body, err, want)
	}
	if len(methods) != 1 || <-methods != http.MethodDelete {
		t.Error("the large response did not remove the earlier entry")
	}
}
