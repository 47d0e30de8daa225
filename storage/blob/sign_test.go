package blob_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/test/poll"
	"github.com/perigee-edge/perigee/storage/blob"
	"github.com/perigee-edge/perigee/storage/group"
)

func (g guest) sign(target string) string {
	g.Helper()
	text, _ := g.want("POST", target, "", 200, "")
	return decode[blob.SignedURL](g.T, text).Path
}

func (w *world) manifest() *perigee.Manifest {
	return &w.View().Desired.Functions[w.function].Live.Manifest
}

// visit sends a client's request to a node, and checks the status and that the body contains a text.
func (w *world) visit(node perigee.NodeID, method, url string, body io.Reader, status int, text string, header ...string) http.Header {
	w.t.Helper()
	r := httptest.NewRequest(method, url, body)
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	resp := w.node(node).ServeSigned(w.manifest(), r)
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status || !strings.Contains(string(got), text) {
		w.t.Errorf("%s %q: %d %.200q, %v; want %d %q", method, header, resp.StatusCode, got, err, status, text)
	}
	return resp.Header
}

func TestSignedURLAllowsOnlyWhatWasSigned(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams", "iad")
	g := guest{t, w, "fra"}
	brief, get, put := g.sign("/a?sign&expiresIn=1"), g.sign("/a?sign"), g.sign("/a?sign&method=put&maxSize=5&ifAbsent=true&contentType=a/b")
	w.visit("ams", "PUT", put, strings.NewReader("123456"), 413, "at most 5 bytes")
	w.visit("ams", "PUT", put, unsized("123456"), 413, "at most 5 bytes")
	w.visit("ams", "PUT", get, unsized("1"), 403, "only allows GET")
	w.visit("ams", "GET", get, nil, 404, "")
	etag := w.visit("ams", "PUT", put, unsized("12345"), 200, `"size":5`, "Content-Type", "text/html").Get("Etag")
	w.visit("ams", "PUT", put, unsized("1"), 412, "")
	w.visit("ams", "GET", put, nil, 403, "only allows PUT")
	w.visit("ams", "DELETE", get, nil, 403, "")
	w.visit("ams", "GET", get+"A", nil, 403, "invalid")
	w.visit("ams", "GET", strings.Replace(get, "/a?", "/a.exe?", 1), nil, 403, "invalid")
	w.visit("iad", "GET", get, nil, 403, "")
	w.visit("ams", "GET", get, nil, 304, "", "If-None-Match", etag)
	w.visit("ams", "GET", get, nil, 200, "12345", "Range", "bytes=1-2", "If-Range", `"old"`)
	part := w.visit("ams", "GET", get, nil, 206, "23", "Range", "bytes=1-2", "If-Range", etag)
	outside := w.visit("ams", "GET", get, nil, 416, "", "Range", "bytes=5-")
	if part.Get("Content-Type") != "a/b" || part.Get("Content-Range") != "bytes 1-2/5" || outside.Get("Content-Range") != "bytes */5" {
		t.Errorf("got %v and %v", part, outside)
	}
	poll.Until(t, "the URL expires", func() bool {
		return w.node("ams").ServeSigned(w.manifest(), httptest.NewRequest("HEAD", brief, nil)).StatusCode == 403
	})
	for _, options := range []string{"method=PUT", "method=DELETE", "maxSize=1", "expiresIn=0", "expiresIn=604801", "filename=%0A", "expires=1"} {
		g.want("POST", "/a?sign&"+options, "", 400, "")
	}
}

func TestSignedURLSurvivesRenameAndMoveButNotRevocation(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra", "ams", "par")
	w.AwaitMajority(w.function)
	g := guest{t, w, "par"}
	g.want("PUT", "/a", "tea", 200, "")
	old := g.sign("/a?sign")
	w.visit("fra", "GET", old, nil, 200, "tea")
	g.want("POST", "/?revokeUrls", "", 204, "")
	w.visit("fra", "GET", old, nil, 403, "revoked")

	current := g.sign("/a?sign")
	w.must(w.node(w.primary()).state.Groups.Move(t.Context(), group.KeyNamed(w.function), "ams"))
	w.deploy(w.revised(func(m *perigee.Manifest) { m.Blobs = map[string]perigee.BlobStore{"photos": {StoredAs: "files"}} }))
	w.visit("ams", "GET", current, nil, 200, "tea")
	w.deploy(w.revised(func(m *perigee.Manifest) { m.Blobs = map[string]perigee.BlobStore{"files": {StoredAs: "other"}} }))
	w.visit("ams", "GET", current, nil, 403, "")
	w.deploy(w.revised(func(m *perigee.Manifest) { m.Private = true }))
	g.want("POST", "/a?sign", "", 400, "has no route")
}

func TestUploadIsNeverServedAsActiveContent(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra")
	g := guest{t, w, "fra"}
	for _, mediaType := range []string{"", "text/html", "image/svg+xml", "application/pdf, text/html", "image/png, Text/JavaScript"} {
		w.visit("fra", "PUT", g.sign("/a?sign&method=PUT&maxSize=9"), unsized("<script>"), 200, "", "Content-Type", mediaType, "Cache-Control", "public")
		h := w.visit("fra", "GET", g.sign("/a?sign"), nil, 200, "<script>")
		confined := h.Get("Content-Security-Policy") == "sandbox" && h.Get("X-Content-Type-Options") == "nosniff"
		if !confined || strings.Contains(h.Get("Content-Type"), "Script") || !strings.HasPrefix(h.Get("Cache-Control"), "private") {
			t.Errorf("%q is served with %v", mediaType, h)
		}
	}
}

func TestSignedUploadRefusesADamagedFileOrAForm(t *testing.T) {
	t.Parallel()
	w := newWorld(t, perigee.BlobStore{}, nil, "fra")
	g := guest{t, w, "fra"}
	const sum = "kAFQmDzST7DWlj99KOF/cg==" // the MD5 of "abc"
	put := g.sign("/a?sign&method=PUT&maxSize=9&contentType=image/png")
	w.visit("fra", "PUT", put, unsized("abc"), 200, "", "Content-MD5", sum)
	w.visit("fra", "PUT", put, unsized("abd"), 400, "checksum", "Content-MD5", sum)
	w.visit("fra", "PUT", put, unsized("abd"), 400, "Base64", "Content-MD5", md5Of("abd"))
	w.visit("fra", "PUT", put, unsized("--x"), 400, "not a form", "Content-Type", "multipart/form-data; boundary=x")
	g.want("GET", "/a", "", 200, "abc")
}
