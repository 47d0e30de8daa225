package blob

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

// script answers each request with the next of its responses, and records the requests.
type script struct {
	responses []string // "STATUS BODY"
	requests  []string
}

func serve(t *testing.T, responses ...string) *script {
	s, before := &script{responses: responses}, http.DefaultTransport
	http.DefaultTransport = s
	t.Cleanup(func() { http.DefaultTransport = before })
	return s
}

func (s *script) RoundTrip(r *http.Request) (*http.Response, error) {
	options, _ := url.PathUnescape(r.Header.Get(optionsHeader))
	s.requests = append(s.requests, fmt.Sprint(r.Method, " ", r.URL, " ", r.ContentLength, " ", r.Header.Get("Range"), r.Header.Get("If-None-Match"), " ", options))
	w, status := httptest.NewRecorder(), 0
	_, _ = fmt.Sscan(s.responses[0], &status)
	w.Header().Set(optionsHeader, url.PathEscape(`{"key":"a","size":5,"etag":"e","uploaded":1000,"customMetadata":{"by":"zoë"}}`))
	w.WriteHeader(status)
	_, _ = w.WriteString(s.responses[0][4:])
	s.responses = s.responses[1:]
	return w.Result(), nil
}

func TestOptionsAndResultsAreTranslated(t *testing.T) {
	s := serve(t, `200 {"key":"../a","size":5}`, "206 lo")
	put := &PutOptions{Size: 5, Metadata: Metadata{HTTP: HTTPMetadata{ContentType: "a/b"}}, Conditions: Conditions{IfNoneMatch: "*"}}
	if o, err := Store("files").Put(t.Context(), "../a", io.MultiReader(strings.NewReader("hello")), put); err != nil || o.Size != 5 {
		t.Errorf("%+v, %v", o, err)
	}
	o, body, err := Store("files").Get(t.Context(), "a", &GetOptions{Offset: 3, Length: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if data, _ := io.ReadAll(body); string(data) != "lo" || o.Custom["by"] != "zoë" || o.Uploaded.Unix() != 1 || o.ETag != "e" {
		t.Errorf("%q, %+v", data, o)
	}
	want := `PUT http://files.blob.internal/?key=..%2Fa 5 * {"httpMetadata":{"contentType":"a/b"}}
GET http://files.blob.internal/?key=a 0 bytes=3-4 {"httpMetadata":{}}`
	if got := strings.Join(s.requests, "\n"); got != want {
		t.Errorf("the requests were:\n%s", got)
	}
}

func TestListFollowsCursorsAndEndsWithTheError(t *testing.T) {
	s := serve(t, `200 {"objects":[{"key":"a"}],"cursor":"c"}`, "503 no primary")
	var got []string
	for o, err := range Store("files").List(t.Context(), "") {
		got = append(got, fmt.Sprint(o.Key, " ", err))
	}
	if fmt.Sprint(got) != "[a <nil>  blob files: 503 Service Unavailable: no primary]" || !strings.Contains(s.requests[1], "cursor=c") {
		t.Errorf("%q after %q", got, s.requests)
	}
}

func TestStatusesBecomeErrors(t *testing.T) {
	serve(t, "404 ", "304 ", "412 ")
	for _, want := range []error{ErrNone, ErrCondition, ErrCondition} {
		if _, _, err := Store("files").Get(t.Context(), "a", nil); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestMetadataThatDoesNotFitIntoARequestIsRefused(t *testing.T) {
	s := serve(t, "200 {}")
	put := &PutOptions{Metadata: Metadata{Custom: map[string]string{"a": strings.Repeat("x", 50_000)}}}
	_, err := Store("files").Put(t.Context(), "a", strings.NewReader("x"), put)
	if !strings.Contains(fmt.Sprint(err), "400 Bad Request: the metadata has") || len(s.requests) > 0 {
		t.Errorf("got %v after %d requests", err, len(s.requests))
	}
}
