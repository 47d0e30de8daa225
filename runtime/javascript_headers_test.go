package runtime_test

import (
	"net/http"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/builder/source"
)

func TestHeaderTextHasOneEncodingAtEveryBoundary(t *testing.T) {
	t.Parallel()
	const script = `export default async ({ headers }) => {
		const fetched = await fetch('http://origin/', { headers: { 'x-folder': 'Büro' } });
		const seen = [headers.get('x-name'), new Map(headers).get('x-latin'), fetched.headers.get('x-name'), fetched.url];
		return new Response(seen.join(), { headers: { 'x-folder': 'Büro', 'x-wide': '李' } });
	}`
	f := newResidentFixture(t, 0)
	for _, c := range []struct {
		utf8       bool
		seen, sent string
	}{{true, "é,ü,é,http://origin/%C3%A9", "Büro"}, {false, "Ã©,ü,Ã©,http://origin/%C3%A9", "B\xfcro"}} {
		for isolation, key := range map[string]string{"request": "", "single": "key"} {
			data := map[string]any{"config": map[string]bool{"utf8Headers": c.utf8}}
			spec := javaScriptSpec(t, script+"//"+isolation+c.seen, source.Options{Single: key != "", Platform: source.Platform{Data: data}})
			spec.Isolation = isolation
			spec.Outbound = roundTripperFunc(func(r *http.Request) (*http.Response, error) {
				if got := r.Header.Get("X-Folder"); got != c.sent {
					t.Errorf("%s: fetch sends %q, want %q", isolation, got, c.sent)
				}
				resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"X-Name": {"é"}, "Location": {"/é"}}, Body: http.NoBody}
				if r.URL.Path == "/" {
					resp.StatusCode = http.StatusFound
				}
				return resp, nil
			})
			id := perigee.RevisionID(spec.Digest.String())
			if err := f.runtime.Load(t.Context(), id, spec); err != nil {
				t.Fatal(err)
			}
			req := get("/")
			req.Header = http.Header{"X-Name": {"é"}, "X-Latin": {"\xfc"}}
			w, _, err := f.invoke(t.Context(), id, key, req)
			if err != nil || w.Body.String() != c.seen || w.Header().Get("X-Folder") != c.sent || w.Header().Get("X-Wide") != "李" {
				t.Errorf("%s: got %q with %q, %v; want %q with %q", isolation, w.Body, w.Header(), err, c.seen, c.sent)
			}
		}
	}
}
