package process

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// echoTransport reads a request's bytes at once, and its end only while the response is being read, as http.Transport may.
type echoTransport struct{}

func (echoTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	sent := make([]byte, r.ContentLength)
	if _, err := io.ReadFull(r.Body, sent); err != nil {
		return nil, err
	}
	body := io.MultiReader(strings.NewReader(string(sent)), r.Body)
	return &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: io.NopCloser(body)}, nil
}

func TestQuickResponseToACallWithABodyIsNotCutOff(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		new(attribution).forward(w, r.WithContext(r.Context()), echoTransport{}, nil, nil)
	}))
	defer node.Close()

	resp, err := node.Client().Post(node.URL, "text/plain", strings.NewReader("prompt"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err != nil || string(got) != "prompt" {
		t.Errorf("got %q, %v", got, err)
	}
}

// streamTransport responds at once, with the request's body as it arrives.
type streamTransport struct{}

func (streamTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: io.NopCloser(r.Body)}, nil
}

func TestCallSendsItsWholeBodyAfterTheResponseHasBegun(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		new(attribution).forward(w, r.WithContext(r.Context()), streamTransport{}, nil, nil)
	}))
	defer node.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	for size, wantClose := range map[int]bool{1000: false, maxDrainedBytes - 1: false, maxDrainedBytes: true} {
		want := strings.Repeat("x", size)
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, node.URL, strings.NewReader(want)) // the URL is valid
		resp, err := node.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || string(got) != want {
			t.Errorf("got %d of %d bytes, and error %v", len(got), size, err)
		}
		if resp.Close != wantClose {
			t.Errorf("%d bytes: closes the connection = %v, want %v", size, resp.Close, wantClose)
		}
	}
}
