package wasihttp

import (
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"
)

func TestEndlessResponseIsNotReadIntoMemory(t *testing.T) {
	g := newTaskGuest(t, http.NoBody, fakeOrigin(func(r *http.Request) (*http.Response, error) {
		endless := io.NopCloser(rand.NewChaCha8([32]byte{}))
		return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: endless, ContentLength: -1, Request: r}, nil
	}))
	r, err := http.NewRequest(http.MethodGet, "http://files.blob.internal/?key=large", nil)
	if _, err := g.storeRoundTrip(r, err); !errors.Is(err, errResponseTooLarge) {
		t.Errorf("got %v, want %v", err, errResponseTooLarge)
	}
}
