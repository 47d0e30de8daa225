package runtime_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/test/enginetest"
	"github.com/perigee-edge/perigee/runtime"
	"github.com/perigee-edge/perigee/runtime/lang/engine"
)

const pythonStoreCalls = `
from _perigee import host
from perigee import BlobStore, Bucket, Queue

def outcome(call):
    try:
        return ascii(call())
    except Exception as e:
        return f'{type(e).__name__}: {e}'

at_startup = outcome(lambda: Bucket('kv').get('key'))

def handler(request):
    host.has_exchange = 'streamed' not in request.query
    return at_startup if 'call' not in request.query else outcome(lambda: eval(request.query['call']))
`

type deniedError struct{ error }

func (deniedError) Denied() bool { return true }

// fakeStores describes each request in the ETag of its response.
func fakeStores(r *http.Request) (*http.Response, error) {
	var sent []byte
	if r.Body != nil {
		sent, _ = io.ReadAll(r.Body)
	}
	etag := fmt.Sprintf("%s %s %d %.8x %q", r.Method, r.URL, r.ContentLength, sent, r.Header.Get("If-Match"))
	status, body := http.StatusOK, io.Reader(strings.NewReader("\x00\xff\n\n"))
	header := http.Header{"Etag": {etag}, "Content-Type": {""}}

	switch name, _, _ := strings.Cut(r.URL.Host, "."); name {
	case "denied":
		return nil, deniedError{errors.New("no")}
	case "slow":
		return nil, context.DeadlineExceeded
	case "failing":
		return nil, errors.New("no disk")
	case "broken":
		body = iotest.ErrReader(errors.New("cut off"))
	case "large":
		body = strings.NewReader(strings.Repeat("a", 1<<20))
	case "empty":
		status = http.StatusNotFound
	case "changed":
		status, body = http.StatusPreconditionFailed, strings.NewReader("")
		header.Set("Perigee-Blob-Error-Text", "it%20changed")
	case "files":
		description := fmt.Sprintf(`{"key":"k","size":%d,"etag":"e","uploaded":0}`, len(sent))
		body = strings.NewReader(description)
		header.Set("Perigee-Blob", description)
	}
	return &http.Response{StatusCode: status, Header: header, ContentLength: -1, Body: io.NopCloser(body)}, nil
}

// The stores use wasi:http instead of the short exchange if the node is of release 0.10.
func TestPythonStoresBehaveTheSameWithAndWithoutTheShortExchange(t *testing.T) {
	t.Parallel()
	e, dir := enginetest.Python(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "app.py"), []byte(pythonStoreCalls), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := source.Bundle(dir, "app.py", source.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := open(t, runtime.Config{Dir: enginetest.CodeDir(t)})
	if err := r.Load(t.Context(), "py", runtime.Spec{
		Function: "py",
		Digest:   digest.Sum([]byte(pythonStoreCalls)),
		Limits:   perigee.Limits{Memory: perigee.DefaultMemory},
		Outbound: roundTripperFunc(fakeStores),
		Program: &runtime.Program{
			Engine:    e.Digest,
			Component: func(context.Context) ([]byte, error) { return e.Component() },
			Files:     engine.WithGeneratedFiles(engine.InMemoryFS(p.Files), nil),
		},
	}); err != nil {
		t.Fatal(err)
	}
	ask := func(query string) (text string, fuel uint64) {
		w, usage, err := invoke(t, r, "py", get("/?"+query))
		if err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		return w.Body.String(), usage.Fuel
	}

	if got, _ := ask(""); !strings.Contains(got, "ConnectError: GET http://kv.state.internal: ") {
		t.Errorf("a call at startup gave %q", got)
	}

	const manyGets = `len([Bucket('kv').get('key') for _ in range(100)])`
	for call, want := range map[string]string{
		manyGets:                   "100",
		`Bucket('kv').get('../é')`: `value=b'\x00\xff\n\n', etag='GET http://kv.state.internal/..%2F%C3%A9 0  ""', content_type=''`,
		`Bucket('kv').put('k', b'\0', if_match=' a')`: `PUT http://kv.state.internal/k 1 00 "a"`,
		`Bucket('kv').put('k', b'', if_match='é')`:    `/k 0  "\\xe9"`,
		`Bucket('kv').put('k', 'a' * 65537)`:          "/k 65537 6161",
		`Bucket('kv').delete('k', if_match='a\nb:c')`: "ValueError: invalid character",
		`Bucket('kv').delete('k', if_match='a\rb')`:   "ValueError: invalid character",
		`Bucket('a/b').get('k')`:                      "invalid request",
		`len(Bucket('large').get('k').value)`:         "1048576",
		`Bucket('empty').get('k')`:                    "None",
		`Bucket('denied').get('k')`:                   "ConnectError: GET http://denied.state.internal: http request denied: check that outbound",
		`Bucket('slow').get('k')`:                     "TimeoutError",
		`Bucket('failing').get('k')`:                  "ConnectionError: GET http://failing.state.internal: no disk",
		`Bucket('broken').get('k')`:                   "ConnectionResetError: incomplete body: cut off",
		`[Queue('q').send('a') for _ in range(1001)]`: "connection limit reached",
		`BlobStore('files').put('k', 'é').size`:       "2",
		`BlobStore('files').head('k').key`:            "'k'",
		`BlobStore('empty').head('k')`:                "None",
		`BlobStore('changed').put('k', b'a')`:         "ConflictError: it changed (status 412)",
	} {
		query := "call=" + url.QueryEscape(call)
		short, shortFuel := ask(query)
		streamed, streamedFuel := ask(query + "&streamed")
		if short != streamed || !strings.Contains(short, want) {
			t.Errorf("%s: got %q, and %q when streamed; want %q", call, short, streamed, want)
		}
		if call == manyGets && shortFuel > streamedFuel/2 {
			t.Errorf("the short exchange takes %d fuel, and wasi:http %d", shortFuel, streamedFuel)
		}
	}
}
