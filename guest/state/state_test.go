package state

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// gateway is one with one key, as far as the package needs it.
type gateway struct {
	value   string
	version int // 0 = there is none
	asked   string
	meddle  func() // called before a write
}

func (h *gateway) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.asked = r.Method + " " + r.URL.String()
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
		if meddle := h.meddle; meddle != nil {
			h.meddle = nil
			meddle()
			etag = fmt.Sprintf(`"1-%d"`, h.version)
		}
		if want := r.Header.Get("If-Match"); want != "" && want != etag || r.Header.Get("If-None-Match") == "*" && h.version > 0 {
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

// TestBucket: what the host answers becomes values and errors, and Update loses no change.
func TestBucket(t *testing.T) {
	h := &gateway{}
	before := http.DefaultTransport
	http.DefaultTransport = h
	defer func() { http.DefaultTransport = before }()
	ctx, b := t.Context(), Bucket("cart")
	if _, err := b.Get(ctx, "a b/ü"); err != ErrNone || h.asked != "GET http://cart.state.internal/a%20b/%C3%BC" {
		t.Errorf("%s: %v", h.asked, err)
	}
	if _, err := b.Get(ctx, ""); err == nil {
		t.Error("an empty key is no key")
	}
	grow := func(old []byte) ([]byte, error) { return append(old, 'x'), nil }
	if err := b.Update(ctx, "a", grow); err != nil || h.value != "x" {
		t.Errorf("new: %q, %v", h.value, err)
	}
	h.meddle = func() { h.value, h.version = "somebody else's ", h.version+1 }
	if err := b.Update(ctx, "a", grow); err != nil || h.value != "somebody else's x" {
		t.Errorf("written meanwhile: %q, %v", h.value, err)
	}
	if _, err := b.Replace(ctx, "a", nil, ""); err != ErrChanged {
		t.Errorf("replace nothing: %v", err)
	}
	if v, err := b.Stale(ctx, "a", 0); err != nil || v.Age.Seconds() != 3 {
		t.Errorf("stale: %+v, %v", v, err)
	}
	if err := b.Delete(ctx, "a"); err == nil || err.Error() != "state cart: 507 Insufficient Storage: the bucket is full" {
		t.Errorf("full: %v", err)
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
