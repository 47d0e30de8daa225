package state

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// fakeBucket implements the HTTP API of a bucket that has a single key.
type fakeBucket struct {
	value       string
	version     int // 0 if the key does not exist
	lastRequest string
	beforeWrite func() // called once, before the next write
}

func (h *fakeBucket) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.lastRequest = r.Method + " " + r.URL.String()
	etag := fmt.Sprintf(`"1-%d"`, h.version)
	switch {
	case r.Method == "GET" && r.URL.Path == "/":
		if r.URL.Query().Get("from") == "" {
			fmt.Fprint(w, `{"keys": [{"key": "a"}], "next": "2"}`)
		} else {
			fmt.Fprint(w, `{"keys": [{"key": "b"}]}`)
		}
	case r.Method == "GET" && h.version == 0:
		w.WriteHeader(http.StatusNotFound)
	case r.Method == "GET":
		w.Header().Set("Etag", etag)
		w.Header().Set("Age", "3")
		fmt.Fprint(w, h.value)
	case r.Method == "PUT":
		if beforeWrite := h.beforeWrite; beforeWrite != nil {
			h.beforeWrite = nil
			beforeWrite()
			etag = fmt.Sprintf(`"1-%d"`, h.version)
		}
		if want := r.Header.Get("If-Match"); (want != "" && want != etag) || (r.Header.Get("If-None-Match") == "*" && h.version > 0) {
			w.WriteHeader(http.StatusPreconditionFailed)
			break
		}
		b, _ := io.ReadAll(r.Body)
		h.value, h.version = string(b), h.version+1
		w.WriteHeader(http.StatusNoContent)
	default:
		http.Error(w, "the bucket is full", http.StatusInsufficientStorage)
	}
	return w.Result(), nil
}

// TestBucketDecodesResponsesAndUpdateRetriesOnConflict checks that responses are converted to values and errors, and
// that Update retries after a conflict.
func TestBucketDecodesResponsesAndUpdateRetriesOnConflict(t *testing.T) {
	h := &fakeBucket{}
	before := http.DefaultTransport
	http.DefaultTransport = h
	defer func() { http.DefaultTransport = before }()
	ctx, b := t.Context(), Bucket("cart")
	if _, err := b.Get(ctx, "a b/ü"); err != ErrNone || h.lastRequest != "GET http://cart.state.internal/a%20b/%C3%BC" {
		t.Errorf("%s: %v", h.lastRequest, err)
	}
	if _, err := b.Get(ctx, ""); err == nil {
		t.Error("Get accepted an empty key")
	}
	grow := func(old []byte) ([]byte, error) { return append(old, 'x'), nil }
	if err := b.Update(ctx, "a", grow); err != nil || h.value != "x" {
		t.Errorf("Update of a missing key: %q, %v", h.value, err)
	}
	h.beforeWrite = func() { h.value, h.version = "concurrent ", h.version+1 }
	if err := b.Update(ctx, "a", grow); err != nil || h.value != "concurrent x" {
		t.Errorf("Update after a concurrent write: %q, %v", h.value, err)
	}
	if _, err := b.Replace(ctx, "a", nil, ""); err != ErrChanged {
		t.Errorf("Replace of an existing key with an empty ETag: got %v, want ErrChanged", err)
	}
	if v, err := b.Stale(ctx, "a", 0); err != nil || v.Age.Seconds() != 3 {
		t.Errorf("Stale: %+v, %v", v, err)
	}
	if err := b.Delete(ctx, "a"); err == nil || err.Error() != "state cart: 507 Insufficient Storage: the bucket is full" {
		t.Errorf("Delete in a full bucket: %v", err)
	}
	all := ""
	for k, err := range b.List(ctx, "p") {
		if all += k.Key; err != nil {
			t.Error(err)
		}
	}
	if all != "ab" {
		t.Errorf("listed %q", all)
	}
}

func TestPositiveTTLIsSentAndOtherTTLsAreRejected(t *testing.T) {
	s := newStub(t, http.StatusOK, "5")
	ctx, b := t.Context(), Bucket("cart")
	if _, err := b.PutTTL(ctx, "a", []byte("x"), 1500*time.Millisecond); err != nil {
		t.Error(err)
	}
	if sum, err := b.AddTTL(ctx, "n", 2, time.Hour); sum != 5 || err != nil {
		t.Errorf("AddTTL = %d, %v, want 5", sum, err)
	}
	if _, err := b.PutTTL(ctx, "a", nil, 0); err == nil {
		t.Error("PutTTL accepted a TTL of zero")
	}
	if _, err := b.AddTTL(ctx, "n", 1, -time.Second); err == nil {
		t.Error("AddTTL accepted a negative TTL")
	}
	if _, err := b.PutTTL(ctx, "", nil, time.Second); err == nil {
		t.Error("PutTTL accepted an empty key")
	}
	s.expect(t, "PUT http://cart.state.internal/a?ttl=2s x", "POST http://cart.state.internal/n?add=2&ttl=3600s")
}

func TestGetParsesExpiryFromContentType(t *testing.T) {
	s := newStub(t, http.StatusOK, "")
	for _, test := range []struct {
		contentType, want string
		expires           time.Time
	}{
		{"text/plain; charset=utf-8", "text/plain; charset=utf-8", time.Time{}},
		{"text/plain; perigee-expires=1800000000", "text/plain", time.Unix(1800000000, 0)},
		{"text/plain; perigee-expires=1800000000; charset=utf-8", "text/plain; charset=utf-8", time.Unix(1800000000, 0)},
	} {
		s.contentType = test.contentType
		if v, err := Bucket("cart").Get(t.Context(), "a"); err != nil || v.Type != test.want || !v.Expires.Equal(test.expires) {
			t.Errorf("%s: got %+v, %v", test.contentType, v, err)
		}
	}
}

func TestListByKeyFollowsPagination(t *testing.T) {
	s := newStub(t, http.StatusOK, `{"keys": [{"key": "p/a", "size": 1, "type": "text/plain; perigee-expires=1800000000"}], "next": "Yg"}`)
	for k, err := range Bucket("cart").ListByKey(t.Context(), "p/") {
		if err != nil || k.Key != "p/a" || k.Size != 1 || k.Expires.Unix() != 1800000000 {
			t.Errorf("got %+v, %v", k, err)
		}
		if len(s.requests) == 2 {
			break
		}
	}
	s.expect(t, "GET http://cart.state.internal/?order=key&prefix=p%2F", "GET http://cart.state.internal/?from=Yg&order=key&prefix=p%2F")
}
