package runtime_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/perigee-edge/perigee/internal/builder/source"
	"github.com/perigee-edge/perigee/internal/lang/engine/enginetest"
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
