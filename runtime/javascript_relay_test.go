package runtime_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
)

// flushWatcher reports the length of the body at each flush.
type flushWatcher struct {
	*httptest.ResponseRecorder
	flushed func(length int)
}

func (w flushWatcher) Flush() { w.flushed(w.Body.Len()) }

func TestRelayedFileIsFlushedOnlyIfItStalls(t *testing.T) {
	t.Parallel()
	spec := javaScriptSpec(t, `export default async (request) => {
		const file = await fetch('http:/' + new URL(request.url).pathname);
		return new Response(file.body, file);
	}`, source.Options{})
	text := strings.Repeat("a", 200<<10)
	stalled, resume := io.Pipe()
	defer resume.Close()
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		body := io.Reader(strings.NewReader(text))
		if r.URL.Host == "far.internal" {
			body = io.MultiReader(strings.NewReader(text[:100]), stalled, strings.NewReader(text[100:]))
		}
		header := http.Header{"Etag": {`"1"`}, "Last-Modified": {"yesterday"}}
		return &http.Response{StatusCode: http.StatusOK, Header: header, ContentLength: int64(len(text)), Body: io.NopCloser(body)}, nil
	})
	f, id := newResidentFixture(t, 0), perigee.RevisionID(spec.Digest.String())
	if err := f.runtime.Load(t.Context(), id, spec); err != nil {
		t.Fatal(err)
	}
	for host, onPart := range map[string]func(){
		"files.assets.internal": func() { t.Error("a part of the function's own file was flushed") },
		"far.internal":          func() { resume.Close() },
	} {
		w := flushWatcher{httptest.NewRecorder(), func(length int) {
			if length > 0 && length < len(text) {
				onPart()
			}
		}}
		if _, err := f.runtime.Invoke(t.Context(), id, w, get("/"+host), nil); err != nil || w.Body.String() != text {
			t.Errorf("%s: got %d bytes and %v", host, w.Body.Len(), err)
		}
	}
}

// The program passes the upload on by itself if the node is of release 0.10.
func TestForwardedUploadEndsLikeOneThatTheProgramCopies(t *testing.T) {
	t.Parallel()
	spec := javaScriptSpec(t, `import { nodeSettings } from 'perigee:js/runtime/engine.ts';
		export default async (request) => {
			const [way, host] = request.url.split('/').slice(-2);
			if (way === 'program') nodeSettings.forward = false;
			const signal = host === 'stalled' ? AbortSignal.timeout(20) : undefined;
			const outcome = fetch('http://' + host, { method: 'POST', body: request.body, signal }).then((response) => response.text());
			return new Response(await outcome.catch((error) => error.name + ': ' + error.message));
		}`, source.Options{})
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		defer r.Body.Close()
		text := "early"
		switch r.URL.Host {
		case "stalled":
			<-r.Context().Done()
			return nil, r.Context().Err()
		case "early":
		default:
			body, err := io.ReadAll(r.Body)
			if err != nil {
				return nil, err
			}
			text = fmt.Sprintf("%d %x", r.ContentLength, sha256.Sum256(body))
		}
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(text))}, nil
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}

	data := make([]byte, 3<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	fuel := map[string]uint64{}
	for _, way := range []string{"host", "program"} {
		for host, want := range map[string]string{
			"whole":   fmt.Sprintf("%d %x", len(data), sha256.Sum256(data)),
			"chunked": fmt.Sprintf("-1 %x", sha256.Sum256(data)),
			"broken":  "TypeError: reading the request body failed: EIO: cut off",
			"early":   "early",
			"stalled": "TimeoutError",
		} {
			body := io.Reader(bytes.NewReader(data))
			switch host {
			case "chunked":
				body = iotest.HalfReader(body)
			case "broken":
				body = io.MultiReader(body, iotest.ErrReader(errors.New("cut off")))
			}
			w, usage, err := invoke(t, r, "js", httptest.NewRequest(http.MethodPost, "/"+way+"/"+host, body))
			if err != nil || !strings.HasPrefix(w.Body.String(), want) {
				t.Errorf("%s by the %s: got %q, %v; want %q", host, way, w.Body, err, want)
			}
			if host == "whole" {
				fuel[way] = usage.Fuel
			}
		}
	}
	if fuel["host"] > fuel["program"]/2 {
		t.Errorf("forwarding saves too little fuel: %v", fuel)
	}
}

// A body that a program passes on takes the same few turns of its event loop, and the same memory, however long it is.
func TestPassedOnBodiesCostLittleFuelAndMemory(t *testing.T) {
	t.Parallel()
	spec := javaScriptSpec(t, `export default (request) =>
		fetch('http://origin' + new URL(request.url).pathname, { method: request.method, body: request.body });`, source.Options{})
	const size = 128 << 20
	data := func() io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), size) }
	sumOf := func(r io.Reader) string {
		hash := sha256.New()
		_, err := io.Copy(hash, r)
		return fmt.Sprintf("%x %v", hash.Sum(nil), err)
	}
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		body := data()
		switch r.URL.Path {
		case "/upload":
			body = strings.NewReader(sumOf(r.Body))
		case "/broken":
			body = io.MultiReader(io.LimitReader(body, 1<<20), iotest.ErrReader(errors.New("cut off")))
		}
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: -1, Body: io.NopCloser(body)}, nil
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t), MemoryBudget: size})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}

	want := sumOf(data())
	w, usage, err := invoke(t, r, "js", httptest.NewRequest(http.MethodPost, "/upload", data()))
	if err != nil || w.Body.String() != want || usage.Fuel > size/2 {
		t.Errorf("upload: got %.200q and %v for %d fuel, want %q", w.Body, err, usage.Fuel, want)
	}
	w, usage, err = invoke(t, r, "js", get("/download"))
	if got := sumOf(w.Body); err != nil || got != want || usage.Fuel > size/2 {
		t.Errorf("download: got %q and %v for %d fuel, want %q", got, err, usage.Fuel, want)
	}
	w, _, err = invoke(t, r, "js", get("/broken"))
	if err == nil || !strings.Contains(err.Error(), "cut off") || w.Body.Len() != 1<<20 {
		t.Errorf("broken download: got %d bytes and %v", w.Body.Len(), err)
	}
}

func TestCollectedBodyArrivesWholeInLargeChunks(t *testing.T) {
	t.Parallel()
	spec := javaScriptSpec(t, `export default async (request) => {
		const message = request.method === 'POST' ? request : await fetch('http://origin/?' + request.url.split('?')[1]);
		if (request.url.includes('/stream')) return new Response('' + (await message.body.getReader().read()).value.length);
		return new Response(new Uint8Array(await crypto.subtle.digest('SHA-256', await message.arrayBuffer())).toHex());
	}`, source.Options{})
	data := make([]byte, 3<<20+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
		length, _ := strconv.ParseInt(r.URL.RawQuery, 10, 64)
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, ContentLength: length, Body: io.NopCloser(bytes.NewReader(data))}, nil
	})
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "js", spec); err != nil {
		t.Fatal(err)
	}

	fuel := map[string]uint64{}
	for name, request := range map[string]*http.Request{
		"request":          httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(data)),
		"declared length":  get(fmt.Sprint("/?", len(data))),
		"unknown length":   get("/?-1"),
		"too small length": get("/?100"),
	} {
		w, usage, err := invoke(t, r, "js", request)
		if want := fmt.Sprintf("%x", sha256.Sum256(data)); err != nil || w.Body.String() != want {
			t.Errorf("%s: got %q and %v, want %q", name, w.Body, err, want)
		}
		fuel[name] = usage.Fuel
	}
	if max(fuel["request"], fuel["declared length"]) > fuel["unknown length"]*3/4 {
		t.Errorf("large chunks save too little fuel: %v", fuel)
	}

	// A program that streams may abandon the body, so it keeps getting small chunks.
	if w, _, err := invoke(t, r, "js", get(fmt.Sprint("/stream?", len(data)))); err != nil || w.Body.String() != "4096" {
		t.Errorf("the first chunk of a stream has %s bytes: %v", w.Body, err)
	}
}
