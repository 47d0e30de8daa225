package runtime_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/builder/source"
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
